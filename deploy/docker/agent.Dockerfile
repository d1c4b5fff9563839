# SPDX-License-Identifier: Apache-2.0
# The cluster agent's image. Build it from the repository root:
#   docker build -f deploy/docker/agent.Dockerfile -t gtm-cluster-agent:$(gtm version) .
ARG PYTHON=docker.io/library/python:3.15.1-slim-bookworm

FROM ${PYTHON} AS build
WORKDIR /source
COPY deploy/docker/agent.lock deploy/docker/build.lock ./
RUN python -m venv /opt/gtm \
    && /opt/gtm/bin/pip install --no-cache-dir --no-deps --require-hashes -r agent.lock \
    && /opt/gtm/bin/pip check \
    && pip install --no-cache-dir --no-deps --require-hashes -r build.lock \
    && pip check
COPY pyproject.toml hatch_build.py README.md LICENSE ./
COPY gtm gtm
# Outside /source, so that the gtm-traffic-manager wheel does not bundle a second copy for the lab.
COPY cluster-agents /agent
# The image omits the dependencies that only managers import, so `pip check` would fail after this step.
RUN pip wheel --no-cache-dir --no-deps --no-build-isolation --wheel-dir /wheels . /agent \
    && /opt/gtm/bin/pip install --no-cache-dir --no-deps --no-index /wheels/*.whl \
    && /opt/gtm/bin/gtm-agent --help >/dev/null \
    && /opt/gtm/bin/pip uninstall --yes pip setuptools

FROM ${PYTHON}
# The init container of injected pods runs nft.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install -y --no-install-recommends nftables && rm -rf /var/lib/apt/lists/*
COPY --from=build /opt/gtm /opt/gtm
ENV PATH=/opt/gtm/bin:$PATH PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1
USER 65532:65532
EXPOSE 8081/tcp 18001/tcp
# This assumes the default setting `api: {listen: ...:8081}`.
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=6 \
    CMD ["python", "-c", "from urllib.request import urlopen; urlopen('http://127.0.0.1:8081/healthz', timeout=4)"]
ENTRYPOINT ["gtm-agent"]
CMD ["--config", "/etc/gtm/agent.yaml"]
