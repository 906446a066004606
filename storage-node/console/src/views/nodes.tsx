// The list of nodes.

import { useStatus } from '../parts/cluster';
import { useTop } from '../parts/findings';
import { NodeTable } from '../parts/node-table';
import { Loaded, Title } from '../parts/view';

export function Nodes() {
  const top = useTop();
  return (
    <>
      <Title text="Nodes" />
      <Loaded live={useStatus()}>{({ nodes }) => <NodeTable nodes={nodes} top={top} />}</Loaded>
    </>
  );
}
