#!/bin/sh
# Builds target/interpreter.wasm. Run it in plugins/sdk/python, or in a copy of that directory.
set -eu

PATH="$PWD/.venv/bin:$PATH"
sources=$(dirname "$0")
work=$PWD/target/interpreter
trap 'rm -rf "$work"' EXIT
rm -rf "$work"
mkdir -p "$work/app/orlop" "$work/app/site-packages"

PIP_ROOT_USER_ACTION=ignore python3 -m pip install --quiet --disable-pip-version-check --no-compile --only-binary :all: \
    --target "$work/tools" --requirement "$sources/requirements.txt"

cp "$sources"/*.py "$work/app"
cp orlop/*.py "$work/app/orlop"
mv "$work"/tools/tzdata* "$work"/tools/componentize_py-*.dist-info "$work/app/site-packages"

# componentize-py would also link the packages of an active virtual environment.
unset VIRTUAL_ENV
PYTHONPATH="$work/tools" python3 "$work/tools/bin/componentize-py" --quiet --wit-path "$sources/wit" --world interpreter \
    componentize --python-path "$work/app" --output "$work/interpreter.wasm" orlop_interpreter

python3 "$sources/orlop_snapshot.py" "$work/interpreter.wasm"
mv "$work/interpreter.wasm" target/interpreter.wasm
