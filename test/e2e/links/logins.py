"""The source's users, and a link with each kind of login."""
import base64
import functools
import http.server
import json
import time
import urllib.parse

from confluent_kafka.admin import AclBinding, AclBindingFilter, ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from clients import results
from processes import WORK, address, background, endpoint, run, start, step, until

PASSWORD = "the-secret-of-the-source"


@functools.cache
def kafka_settings():
    """Creates certificates and a Kerberos realm, and returns the properties with which Kafka uses them."""
    for name in "localhost", "reader", "stranger":
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}",
            "-addext", f"subjectAltName=DNS:{name}", "-keyout", WORK / f"{name}.key", "-out", WORK / f"{name}.pem")
    run("openssl", "pkcs12", "-export", "-in", WORK / "localhost.pem", "-inkey", WORK / "localhost.key", "-out", WORK / "kafka.p12", "-passout", "pass:kafka")
    kdc = address()
    (WORK / "krb5.conf").write_text(
        f"[libdefaults]\ndefault_realm = TEST\ndns_canonicalize_hostname = false\n[realms]\nTEST = {{\nkdc = {kdc}\nkdc_listen = {kdc}\n"
        f"kdc_tcp_listen = {kdc}\ndatabase_name = {WORK}/realm\nkey_stash_file = {WORK}/realm.stash\n}}\n")
    run("kdb5_util", "-P", "master", "create", "-s")
    for principal in "kafka/localhost", "reader":
        run("kadmin.local", "addprinc", "-randkey", principal)
        run("kadmin.local", "ktadd", "-k", WORK / f"{principal.split('/')[0]}.keytab", principal)
    package = "org.apache.kafka.common.security"
    modules = {
        "PLAIN": f'{package}.plain.PlainLoginModule required user_reader="{PASSWORD}" user_mover="{PASSWORD}";',
        "SCRAM-SHA-256": f"{package}.scram.ScramLoginModule required;", "SCRAM-SHA-512": f"{package}.scram.ScramLoginModule required;",
        "OAUTHBEARER": f'{package}.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="kafka";',
        "GSSAPI": "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true isInitiator=false "
                  f'keyTab="{WORK}/kafka.keytab" principal="kafka/localhost@TEST";'}
    return {f"listener.name.sasl_ssl.{name.lower()}.sasl.jaas.config": module for name, module in modules.items()} | {
        "listener.name.sasl_ssl.sasl.enabled.mechanisms": ",".join(modules), "sasl.kerberos.service.name": "kafka",
        "listener.name.relayed.sasl.enabled.mechanisms": "PLAIN", "listener.name.relayed.plain.sasl.jaas.config": modules["PLAIN"],
        "ssl.keystore.type": "PKCS12", "ssl.keystore.location": WORK / "kafka.p12", "ssl.keystore.password": "kafka",
        "ssl.truststore.type": "PEM", "ssl.truststore.location": WORK / "reader.pem", "listener.name.ssl.ssl.client.auth": "required",
        "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/"}


def allow(user, kind, name, operation, pattern="literal"):
    return AclBinding(kind, name, pattern, f"User:{user}", "*", operation, "allow")


def acls_of(user):
    return AclBindingFilter("any", None, "any", f"User:{user}", None, "any", "any")


def create_users(old):
    reads = [("topic", "*", "read"), ("topic", "*", "describe_configs"), ("group", "*", "describe")]
    moves = [("topic", "*", "alter_configs"), ("topic", "*", "write"), ("group", "*", "read"),
             ("broker", "kafka-cluster", "alter" if old.kraft else "cluster_action")]
    results(old.admin.create_acls([allow("reader", *right) for right in reads] + [allow("mover", *right) for right in reads + moves]))
    for mechanism in ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512:
        results(old.admin.alter_user_scram_credentials([UserScramCredentialUpsertion("reader", ScramCredentialInfo(mechanism, 4096), PASSWORD.encode())]))


class TokenEndpoint(http.server.BaseHTTPRequestHandler):
    """Issues the unsigned tokens that Kafka accepts by default, for OAuth's grant client_credentials."""

    def do_POST(self):
        form = urllib.parse.parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        if self.headers["Authorization"] != "Basic " + base64.b64encode(f"reader:{PASSWORD}".encode()).decode() or form["grant_type"] != ["client_credentials"]:
            return self.send_error(401)
        parts = {"alg": "none"}, {"sub": "reader", "exp": int(time.time()) + 3600}
        token = "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps({"access_token": token, "token_type": "Bearer", "expires_in": 3600}).encode())

    def log_message(self, *_):
        pass


def logins(old, new):
    """Each login mirrors a topic, and fails with a wrong secret. No secret reaches a disk, the bucket or a log."""
    start(new.dir / "kdc.log", "krb5kdc", "-n")
    tokens = address()
    background(http.server.ThreadingHTTPServer(endpoint(tokens), TokenEndpoint).serve_forever)
    password, wrong = {"user": "reader", "password": PASSWORD}, {"password": PASSWORD + "-not"}
    cases = {name.lower(): ({"mechanism": name} | password, wrong) for name in ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")} | {
        "tls": ({"mechanism": "PLAIN"} | password, {"ca": f"{WORK}/stranger.pem"}),
        "certificate": [{"cert": f"{WORK}/{name}.pem", "key": f"{WORK}/{name}.key"} for name in ("reader", "stranger")],
        "oauth": ({"mechanism": "OAUTHBEARER", "token-url": f"http://{tokens}/token"} | password, wrong),
        "kerberos": ({"mechanism": "GSSAPI", "user": "reader@TEST", "keytab": f"{WORK}/reader.keytab"}, {"keytab": f"{WORK}/kafka.keytab"})}
    trust = {"ca": f"{WORK}/localhost.pem"}
    new.write_keys({name: trust | good for name, (good, _) in cases.items()} | {f"bad-{name}": trust | good | bad for name, (good, bad) in cases.items()})
    for name, (good, _) in cases.items():
        ledger = old.create(f"logins.{name}")
        ledger.write(old)
        flags = ["--source", old.nodes[0]["SASL_SSL" if "mechanism" in good else "SSL"], "--topic", ledger.topic]
        refusal = new.link("create", *flags, "--keys", f"bad-{name}", name=name, code=1)
        assert PASSWORD not in refusal, refusal
        new.link("create", *flags, "--keys", name, name=name)
        new.catches_up(ledger.topic)
        ledger.check(old, new)
        step(f"{name} works; with a wrong secret: {refusal.strip()}")
    new.kill()
    new.logs[0].read()
    assert run("grep", "-rlF", "logins.kerberos", new.dir / "data-0"), "grep cannot read the broker's files"
    run("grep", "-rlF", PASSWORD, new.dir, code=1)


def acls(old, new):
    """ACLs follow with their deletions, and a pattern opens only mirror topics."""
    new.kill()
    new.start("--authorization", "--super-users=User:ANONYMOUS")
    old.create("acls.orders")
    group = allow("billing", "group", "billing", "read")
    results(old.admin.create_acls([group, allow("billing", "topic", "acl", "read", "prefixed"), allow("billing", "topic", "other", "read")]))
    new.create_link("mover", "acls.", "--acls")
    copied = lambda: sorted(new.admin.describe_acls(acls_of("billing")).result(30))
    until("the ACLs", lambda: copied() == sorted([group, allow("billing", "topic", "acls.orders", "read")]))
    results(old.admin.delete_acls([acls_of("billing")]))
    until("their deletion", lambda: not copied())
