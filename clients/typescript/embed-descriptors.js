// Writes the descriptors of the protocol into a source file, so that bundlers include them.

import { readFileSync, writeFileSync } from 'node:fs';

const descriptors = readFileSync(new URL('../proto/client.desc', import.meta.url), 'base64');
const source = `/** The descriptors of the public API, as a FileDescriptorSet in base64. */
export const DESCRIPTORS =
  '${descriptors}';
`;
writeFileSync(new URL('src/descriptors.ts', import.meta.url), source);
