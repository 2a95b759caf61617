"""Calls the service of the manual's page on gRPC with grpcio.

Arguments: the server's address, its token, and optionally `retries` for the page's retry policy.
Each line of the input has the name of a call and a verb. Each answer begins with that name.
"""

import queue
import sys
from pathlib import Path

import grpc
from google.rpc import error_details_pb2
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_status import rpc_status

PRINTED = Path(__file__).resolve().parents[2] / "recipes" / "printed"
sys.path.append(str(PRINTED))
messages, services = grpc.protos_and_services("shop.proto")

address, token, *flags = sys.argv[1:]
options = [("grpc.enable_http_proxy", 0)]
if "retries" in flags:
    options.append(("grpc.service_config", (PRINTED / "grpc_retries.json").read_text()))
channel = grpc.insecure_channel(address, options)
stock = services.StockStub(channel)
metadata = [("authorization", token), ("x-tenant", "north")]
item = messages.Item(sku_id=7)
rows, streams = {}, {}


def obey(name, verb):
    if verb == "health":
        reply = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest())
        return reply.ServingStatus.Name(reply.status)
    if verb == "read":
        return "OK" if next(streams[name], None) is None else "row"
    if verb == "Import":
        rows[name] = queue.SimpleQueue()
        streams[name] = stock.Import(iter(rows[name].get, None), metadata=metadata)
    elif verb == "send":
        rows[name].put(item)
    elif verb == "commit":
        rows[name].put(messages.Item(commit=True))
    elif verb == "close":
        rows[name].put(None)
    elif verb == "cancel":
        streams[name].cancel()
    else:
        getattr(stock, verb)(item, metadata=metadata, timeout=40)
    return "OK"


def describe(error):
    """The code, and the reason of an ErrorInfo."""
    status, info = rpc_status.from_call(error), error_details_pb2.ErrorInfo()
    if status and any(detail.Unpack(info) for detail in status.details):
        return f"{error.code().name} {info.reason}"
    return error.code().name


print("main ready", flush=True)
for line in sys.stdin:
    words = line.split()
    try:
        answer = obey(*words)
    except grpc.RpcError as error:
        answer = describe(error)
    print(words[0], answer, flush=True)
