"""tokens.py ADDRESS ENDPOINT CLIENT_ID SECRET: librdkafka gets tokens from the endpoint, which have to expire
within seconds. It writes until its first session is over, and reports a token for another audience."""

import sys
import time

import refusals
from confluent_kafka import Producer

ADDRESS, ENDPOINT, CLIENT_ID, SECRET = sys.argv[1:]


def settings(scope: str) -> dict[str, str]:
    return {
        "bootstrap.servers": ADDRESS,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.token.endpoint.url": ENDPOINT,
        "sasl.oauthbearer.scope": scope,
        "sasl.oauthbearer.client.id": CLIENT_ID,
        "sasl.oauthbearer.client.secret": SECRET,
        "sasl.oauthbearer.extensions": "pool=seven",
    }


outcomes: list[object] = []
producer = Producer(settings("kafka"))
end = time.monotonic() + 6
while time.monotonic() < end:
    producer.produce("tokens-librdkafka", b"v", on_delivery=lambda error, _: outcomes.append(error))
    assert producer.flush(60) == 0
assert outcomes and not any(outcomes), outcomes
said = refusals.of_librdkafka(settings("mail"))
assert "invalid_token: its audience" in said, said
print("all checks hold")
