# SPDX-License-Identifier: Apache-2.0
# One image for all parts of the bookstore: nginx, the API, Redis and the client.
FROM docker.io/library/python:3.15.1-slim-bookworm
# hadolint ignore=DL3008
RUN apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends nginx redis-server \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /app
COPY api.py client.py nginx.conf ./
RUN chmod -R a+rX /app && chown 65532 /var/lib/nginx
USER 65532:65532
