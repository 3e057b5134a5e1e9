"""A publisher and a subscriber on paho, MQTT 3.1.1, with persistent sessions. Each goes to the next port when cut off.

    pair.py TOPIC HEARD_AS USER PASSWORD PORT...

Publishes numbers at QoS 2 until standard input ends. Prints each number that arrives, and at last how many were sent.
"""

import contextlib
import itertools
import select
import sys
import time

import paho.mqtt.client as mqtt

UNDER_WAY_MAX = 8
PUBLISH_EVERY_S = 0.02
REST_WITHIN_S = 20

topic, heard_as, user, password, *ports = sys.argv[1:]
next_port = itertools.cycle(map(int, ports))
heard, completed, granted = set(), [], []


def client(role):
    made = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, client_id=f"{topic}-{role}", clean_session=False)
    made.username_pw_set(user, password)
    return made


def drive():
    """Lets both clients work until the next number is due."""
    until = time.monotonic() + PUBLISH_EVERY_S
    for one in (publisher, subscriber):
        if one.socket() is None:
            with contextlib.suppress(OSError):
                one.connect("127.0.0.1", next(next_port))
    while (left := until - time.monotonic()) > 0:
        select.select([one.socket() for one in (publisher, subscriber) if one.socket()], [], [], left)
        publisher.loop(0)
        subscriber.loop(0)


def hear(_client, _data, message):
    heard.add(message.payload)
    print(message.payload.decode(), flush=True)


publisher, subscriber = client("pub"), client("sub")
publisher.on_publish = lambda *_: completed.append(True)
# Only once: the session keeps it.
subscriber.on_connect = lambda *_: granted or subscriber.subscribe(heard_as, qos=2)
subscriber.on_subscribe = lambda *_: granted.append(True)
subscriber.on_message = hear

sent = 0
while not select.select([sys.stdin], [], [], 0)[0]:
    if granted and publisher.is_connected() and sent - len(completed) < UNDER_WAY_MAX:
        publisher.publish(topic, str(sent), qos=2)
        sent += 1
    drive()
deadline = time.monotonic() + REST_WITHIN_S
while len(heard) < sent and time.monotonic() < deadline:
    drive()
print(sent)
