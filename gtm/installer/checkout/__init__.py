# SPDX-License-Identifier: Apache-2.0
"""Builds and pushes gtm's images from a checkout, for `gtm fleet apply --build`.

The Dockerfiles are in deploy/docker.
"""
