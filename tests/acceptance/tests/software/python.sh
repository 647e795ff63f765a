#!/bin/sh
# Builds the layer with packages from PyPI, for Debian 12's Python: python.sh DIRECTORY writes DIRECTORY/layer.tar.
set -eu
python3 -m pip install --quiet --no-compile --python-version 3.11 --only-binary :all: --target "$1/root/opt/python" \
  jupyterhub jupyterhub-kubespawner jupyter-server configurable-http-proxy kopf
sed -i '1s|^#!.*python.*|#!/usr/bin/python3|' "$1"/root/opt/python/bin/*
tar -C "$1/root" --owner=0 --group=0 -cf "$1/layer.tar" opt
rm -r "$1/root"
