// The last slow operations of all nodes.

import { SlowOperations } from '../parts/slow-operations';
import { Title } from '../parts/view';

export function Slow() {
  return (
    <>
      <Title text="Slow operations" />
      <p class="quiet">
        The last 200 of each node. The setting <code>slow_operation</code> is the threshold.
      </p>
      <SlowOperations />
    </>
  );
}
