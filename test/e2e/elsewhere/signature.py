"""Checks AWS Signature Version 4 as a server does, with botocore's signer. The broker uses another one."""
import re

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

SERVICE, REGION = "s3tables", "eu-west-1"


def signature_of(method, target, headers, body, secret):
    """Returns the signature that a request must have. headers has lower-case names."""
    signed = re.search("SignedHeaders=([^,]*)", headers["authorization"])[1].split(";")
    # Without this header, botocore computes the hash from the body that has arrived.
    request = AWSRequest(method, f"http://{headers['host']}{target}", {name: headers[name] for name in signed if name != "x-amz-content-sha256"}, body)
    request.context["timestamp"] = headers["x-amz-date"]
    signer = SigV4Auth(Credentials("unused", secret), SERVICE, REGION)
    if "x-amz-content-sha256" in signed:
        request.headers["x-amz-content-sha256"] = signer.payload(request)
    return signer.signature(signer.string_to_sign(request, signer.canonical_request(request)), request)


def is_signed(method, target, headers, body, secret):
    headers = {name.lower(): value for name, value in headers.items()}
    found = re.search("Signature=(.*)", headers.get("authorization", ""))
    return bool(found) and found[1] == signature_of(method, target, headers, body, secret)
