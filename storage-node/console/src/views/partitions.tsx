// All partitions of the cluster.

import { PartitionList } from '../parts/partitions';
import { Title } from '../parts/view';

export function Partitions() {
  return (
    <>
      <Title text="Partitions" />
      <PartitionList />
    </>
  );
}
