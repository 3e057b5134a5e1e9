"""Counts the TCP payload on the bridge `peers` of a test cluster: meter.py MARK ADDRESS.

For each input line it prints four totals: the bytes, how often MARK occurs in them, the bytes
to ADDRESS, and the packets that the capture has dropped. A repeated segment counts once.
"""

import os
import select
import socket
import struct
import sys

ETH_P_IP, SO_RCVBUFFORCE, SOL_PACKET, PACKET_STATISTICS = 0x0800, 33, 263, 6
BUFFER_BYTES = 256 << 20
PACKET_BYTES_MAX = 1 << 17
# Segments are remembered one by one, because the capture may see them out of order.
RECENT_SEGMENTS_MAX = 64
READ_INTERVAL_S = 0.05


class Flow:
    """One direction of a TCP connection."""

    def __init__(self, mark: bytes) -> None:
        self.mark, self.tail = mark, b""
        self.lengths: dict[int, int] = {}

    def add(self, sequence: int, payload: bytes) -> tuple[int, int]:
        """Returns the new bytes and marks, including a mark that began in the previous segment."""
        known = self.lengths.get(sequence, 0)
        if len(payload) <= known:
            return 0, 0
        self.lengths[sequence] = len(payload)
        if len(self.lengths) > RECENT_SEGMENTS_MAX:
            del self.lengths[next(iter(self.lengths))]
        text = self.tail + payload[known:]
        self.tail = text[1 - len(self.mark) :]
        return len(payload) - known, text.count(self.mark)


def main() -> None:
    mark, watched = sys.argv[1].encode(), socket.inet_aton(sys.argv[2])
    capture = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    capture.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
    capture.bind(("peers", ETH_P_IP))
    flows: dict[bytes, Flow] = {}
    totals = [0] * 4
    while True:
        is_requested = select.select([0], [], [], READ_INTERVAL_S)[0]
        while True:
            try:
                packet = capture.recv(PACKET_BYTES_MAX)
            except BlockingIOError:
                break
            if packet[9] != socket.IPPROTO_TCP:
                continue
            segment = packet[(packet[0] & 15) * 4 :]
            flow = flows.setdefault(packet[12:20] + segment[:4], Flow(mark))
            size, marks = flow.add(int.from_bytes(segment[4:8], "big"), segment[(segment[12] >> 4) * 4 :])
            totals[0] += size
            totals[1] += marks
            if packet[16:20] == watched:
                totals[2] += size
        if is_requested:
            if not os.read(0, 1):
                return
            totals[3] += struct.unpack("II", capture.getsockopt(SOL_PACKET, PACKET_STATISTICS, 8))[1]
            print(*totals, flush=True)


if __name__ == "__main__":
    main()
