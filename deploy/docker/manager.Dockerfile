# SPDX-License-Identifier: Apache-2.0
# The image for managers, DNS nodes and the CLI. Build it from the repository root:
#   docker build -f deploy/docker/manager.Dockerfile -t gtm-manager:$(gtm version) .
ARG PYTHON=docker.io/library/python:3.15.1-slim-bookworm

FROM ${PYTHON} AS build
# Only /opt/gtm is copied to the final image.
WORKDIR /source
COPY deploy/docker/manager.lock deploy/docker/build.lock ./
RUN python -m venv /opt/gtm \
    && /opt/gtm/bin/pip install --no-cache-dir --no-deps --require-hashes -r manager.lock \
    && pip install --no-cache-dir --no-deps --require-hashes -r build.lock \
    && pip check
COPY pyproject.toml hatch_build.py README.md LICENSE ./
COPY gtm gtm
RUN pip wheel --no-cache-dir --no-deps --no-build-isolation --wheel-dir /wheels . \
    && /opt/gtm/bin/pip install --no-cache-dir --no-deps --no-index /wheels/*.whl \
    && /opt/gtm/bin/pip check \
    && /opt/gtm/bin/pip uninstall --yes pip setuptools

FROM ${PYTHON}
COPY --from=build /opt/gtm /opt/gtm
ENV PATH=/opt/gtm/bin:$PATH PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
USER 65532:65532
EXPOSE 1053/udp 1053/tcp 8080/tcp 8081/tcp 18000/tcp
# This assumes the setting `health: {listen: ...:8081}`, which the Helm chart uses.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=6 \
    CMD ["python", "-c", "from urllib.request import urlopen; urlopen('http://127.0.0.1:8081/healthz', timeout=4)"]
ENTRYPOINT ["gtm"]
CMD ["serve", "--config", "/etc/gtm/manager.yaml"]
