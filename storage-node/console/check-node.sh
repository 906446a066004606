#!/usr/bin/env bash
# Checks that this machine can build the console. Vite needs a Node.js that can require an ES module.
command -v npm >/dev/null && node --eval 'process.exit(process.features.require_module ? 0 : 1)' && exit
echo "Node.js 20.19, or 22.12 or newer, is missing: install it from https://nodejs.org."
exit 1
