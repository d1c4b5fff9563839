# SPDX-License-Identifier: Apache-2.0
"""Generates etcd's membership messages with the learner fields of etcd 3.4, which etcd3's stubs lack."""

from etcd3.etcdrpc import rpc_pb2
from google.protobuf import descriptor_pool, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorProto
from google.protobuf.message import Message


def _generate() -> dict[str, type[Message]]:
    """Use a separate descriptor pool, because the default pool has the older messages of the same names."""
    file = FileDescriptorProto(name="cluster.proto", package="etcdserverpb", syntax="proto3")
    for name in ("ResponseHeader", "Member", "MemberAddRequest", "MemberListResponse"):
        rpc_pb2.DESCRIPTOR.message_types_by_name[name].CopyToProto(file.message_type.add())
    file.message_type.add(name="MemberPromoteRequest")
    fields = {message.name: message.field for message in file.message_type}
    fields["Member"].add(name="isLearner", number=5, type=FieldDescriptorProto.TYPE_BOOL)
    fields["MemberAddRequest"].add(name="isLearner", number=2, type=FieldDescriptorProto.TYPE_BOOL)
    fields["MemberPromoteRequest"].add(name="ID", number=1, type=FieldDescriptorProto.TYPE_UINT64)
    return dict(message_factory.GetMessages([file], descriptor_pool.DescriptorPool()))


_MESSAGES = _generate()
MemberAddRequest = _MESSAGES["etcdserverpb.MemberAddRequest"]
MemberListResponse = _MESSAGES["etcdserverpb.MemberListResponse"]
MemberPromoteRequest = _MESSAGES["etcdserverpb.MemberPromoteRequest"]
