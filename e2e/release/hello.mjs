// Puts and gets the key in the argument.

import { connect } from 'trilith';

const key = process.argv[2];
const db = await connect();
await db.put(key, `hello ${key}`);
console.log((await db.get(key)).text);
