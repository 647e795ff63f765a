#!/bin/sh
# Builds target/interpreter.wasm. `orlop plugin build` runs this once, and shares the result between projects.
set -eu

work=$PWD/target/interpreter
trap 'rm -rf "$work"' EXIT
rm -rf "$work"
mkdir -p target
cp -RL "$(dirname "$0")" "$work"
[ ! -f .npmrc ] || cp .npmrc "$work"

cd "$work"
npm install --ignore-scripts --no-audit --no-fund --loglevel=error
node componentize.mjs ../interpreter.wasm
