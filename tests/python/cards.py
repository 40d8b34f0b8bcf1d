"""A vault, and a relay to the host iso8583sim for each example profile; all behind mutual TLS.

Usage: cards.py CERTS PORT. The vault listens on PORT, the relays on the next three ports, and the
hosts are on the three after those. pyiso8583 decodes each message, and the relay prints it.
"""

import asyncio
import copy
import functools
import json
import ssl
import sys

import iso8583
import iso8583.specs

# The bytes of a frame's length and of its header.
FRAMINGS = {"ascii": (2, 0), "bcd": (2, 5), "ebcdic": (4, 0)}
NUMERIC = {2, 3, 4, 7, 11, 12, 13, 14, 18, 22, 25, 32, 49, 70, 90}
PRINTABLE = bytes(range(32, 127)).decode()


def spec_of(profile, numeric):
    """pyiso8583's own table of fields, in a profile's encoding."""
    spec = copy.deepcopy(iso8583.specs.default_ascii)
    for name, field in spec.items():
        if name in ("p", "1"):
            field.update(data_enc="b", max_len=8)
        elif profile == "ebcdic":
            field.update(data_enc="cp037", len_enc="cp037")
        elif profile == "bcd" and name == "t":
            field.update(data_enc="b", max_len=2)
        elif profile == "bcd" and name != "h":
            field.update(len_enc="bcd", len_type=(field["len_type"] + 1) // 2)
            if int(name) in numeric:
                field.update(data_enc="b", len_count="nibbles", left_pad="0")
    return spec


async def pump(profile, reader, writer, read_as, written_as):
    width, header = FRAMINGS[profile]
    while True:
        frame = await reader.readexactly(int.from_bytes(await reader.readexactly(width), "big"))
        fields, _ = iso8583.decode(frame[header:], read_as)
        assert iso8583.encode(fields, read_as)[0] == frame[header:], fields
        print(profile, json.dumps(fields), flush=True)
        frame = frame[:header] + iso8583.encode(fields, written_as)[0]
        writer.write(len(frame).to_bytes(width, "big") + frame)


async def relay(profile, port, from_site, to_site):
    # Only one field changes on the way: in BCD this host packs the response code.
    ours, theirs = spec_of(profile, NUMERIC), spec_of(profile, NUMERIC | {39})
    try:
        from_host, to_host = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(
            pump(profile, from_site, to_host, ours, theirs),
            pump(profile, from_host, to_site, theirs, ours),
        )
    finally:
        to_site.close()


async def vault(reader, writer):
    card = json.dumps({"pan": "9900000000000000008", "expiry": "3012", "fields": {"48": PRINTABLE}})
    try:
        while await reader.readuntil(b"}"):
            writer.write(f"HTTP/1.1 200 OK\r\ncontent-length: {len(card)}\r\n\r\n{card}".encode())
    except (ConnectionError, asyncio.IncompleteReadError):
        writer.close()


async def main(certs, port):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_verify_locations(f"{certs}/ca.pem")
    tls.load_cert_chain(f"{certs}/site-1.pem", f"{certs}/site-1.key")
    tls.verify_mode = ssl.CERT_REQUIRED
    relays = [functools.partial(relay, name, port + 4 + at) for at, name in enumerate(FRAMINGS)]
    for at, serve in enumerate([vault, *relays]):
        await asyncio.start_server(serve, "127.0.0.1", port + at, ssl=tls)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], int(sys.argv[2])))
