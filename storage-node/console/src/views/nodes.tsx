// The list of nodes.

import { useStatus } from '../parts/cluster';
import { NodeTable } from '../parts/node-table';
import { Loaded, Title } from '../parts/view';

export function Nodes() {
  return (
    <>
      <Title text="Nodes" />
      <Loaded live={useStatus()}>{({ nodes }) => <NodeTable nodes={nodes} />}</Loaded>
    </>
  );
}
