#!/usr/bin/env python3
"""Broadcast by gossip: resend each message to the neighbors until they acknowledge it.

Seeded bug: a node forwards only messages from clients, so a message travels only one hop.
"""

from node import Node

node = Node()
messages = []  # In order of arrival. `seen` has the same messages, for fast lookups.
seen = set()
unacked_by_peer = {}  # For each neighbor, the messages that it has not acknowledged.


def add_message(message, forward=True):
    if message not in seen:
        seen.add(message)
        messages.append(message)
        if forward:
            for unacked in unacked_by_peer.values():
                unacked[message] = True


@node.on("topology")
def topology(body):
    unacked_by_peer.update({peer: {} for peer in body["topology"][node.id]})
    return {}


@node.on("broadcast")
def broadcast(body):
    add_message(body["message"])
    return {}


@node.on("read")
def read(body):
    return {"messages": messages}


@node.on("gossip")
def gossip(body):
    for message in body["messages"]:
        add_message(message, forward=not node.buggy)
    node.send(body["from"], {"type": "gossip_ack", "from": node.id, "messages": body["messages"]})


@node.on("gossip_ack")
def gossip_ack(body):
    for message in body["messages"]:
        unacked_by_peer[body["from"]].pop(message, None)


@node.every(0.1)
def send_gossip():
    for peer, unacked in unacked_by_peer.items():
        if unacked:
            node.send(peer, {"type": "gossip", "from": node.id, "messages": list(unacked)})


node.run()
