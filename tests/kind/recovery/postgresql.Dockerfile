# SPDX-License-Identifier: Apache-2.0
# Replaces CloudNativePG's "system" image, which also has PostgreSQL, Python and the user 26.
ARG BASE
FROM ${BASE}
# The JIT compiler is removed because it is most of the layer's size.
RUN mkdir -p /etc/postgresql-common/createcluster.d \
    && echo "create_main_cluster = false" >/etc/postgresql-common/createcluster.d/none.conf \
    && apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends postgresql-15 python3 \
    && usermod --uid 26 postgres \
    && rm -rf /var/lib/apt/lists/* /var/cache/apt /usr/lib/*/libz3* /usr/lib/*/libLLVM* /usr/lib/postgresql/15/lib/llvmjit* \
        /usr/lib/postgresql/15/lib/bitcode
ENV PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin
USER 26
