# Unpacks kopf's source distribution into ./source, and installs kopf and the dependencies of its tests into ./venv.
set -eu
"$PYTHON" -m pip download --quiet --no-deps --no-binary kopf "kopf==$VERSION"
mkdir source
tar -xzf "kopf-$VERSION.tar.gz" -C source --strip-components=1 --no-same-owner

# pyngrok is omitted, so that no example can open a tunnel.
"$PYTHON" -m venv --without-pip venv
"$PYTHON" -m pip --python venv/bin/python install --quiet --no-compile "kopf==$VERSION" \
  certbuilder certvalidator freezegun kmock looptime pykube-ng \
  pytest pytest-aiohttp pytest-asyncio pytest-mock pytest-timeout
