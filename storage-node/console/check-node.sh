#!/usr/bin/env bash
# Checks that this machine has the Node.js that the console and the TypeScript client need.
command -v npm >/dev/null && node --eval 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' && exit
echo "Node.js 26 or newer is missing: install it from https://nodejs.org."
exit 1
