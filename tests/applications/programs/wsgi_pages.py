# SPDX-License-Identifier: Apache-2.0
"""A WSGI application with the pages in `PAGES`. Each responds with its path, the host and the role."""

import os


def application(environ, start_response):
    page = environ["PATH_INFO"] if environ["PATH_INFO"] in os.environ["PAGES"].split() else ""
    host = environ["HTTP_HOST"].partition(":")[0]
    body = f"{page}|{host}|{environ.get('HTTP_X_ROLE', '')}".encode("latin-1")
    start_response("200 OK", [("content-length", str(len(body)))])
    return [body]
