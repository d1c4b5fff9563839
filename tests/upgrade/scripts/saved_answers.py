# SPDX-License-Identifier: Apache-2.0
"""Starts a DNS worker on a state directory, publishes nothing, and prints the worker's answers.

The arguments are the directory, a port, and questions such as `www.example.com A`.
"""

import asyncio
import json
import sys
from pathlib import Path

import dns.asyncquery
import dns.message
from prometheus_client import CollectorRegistry

from gtm.dns.supervisor.standalone import WorkerPool


async def main(state_dir, port, *questions):
    answers = {}
    async with WorkerPool([("127.0.0.1", int(port))], 1, Path(state_dir), CollectorRegistry()):
        for question in questions:
            query = dns.message.make_query(*question.split())
            response = await dns.asyncquery.udp(query, "127.0.0.1", 90, int(port))
            records = sorted(each.to_text() for found in response.answer for each in found)
            answers[question] = [response.rcode().name, *records]
    print(json.dumps(answers))


asyncio.run(main(*sys.argv[1:]))
