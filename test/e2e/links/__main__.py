"""Tests cluster links against Apache Kafka: python test/e2e/links [NAME,...]

A name selects a source (2.8), a part (kills) or both (2.8/kills). The parts of a source share its Kafka, and each gets a new
Tidewater cluster with as many brokers. Expected values come from the producers' acks and from Kafka. After a failure, the other
parts still run, and the logs stay.
"""
import os
import shutil
import signal
import sys
import traceback

import applications
import clients
import kills
import logins
import mirrors
import moves
from processes import WORK, kill_all, step
from servers import Kafka, Tidewater

COMMON = [mirrors.mirror, logins.logins, moves.move, mirrors.damage]
SOURCES = {  # version, brokers, parts
    "4": ("4", 1, COMMON + [logins.acls, moves.refusals, applications.streams, applications.clients, applications.tables, mirrors.many]),
    "2.8": ("2.8", 1, COMMON + [kills.kills]),
    "three": ("4", 3, [applications.guide, mirrors.mirror, kills.kills]),
}


def names(source, part):
    return {source, part.__name__, f"{source}/{part.__name__}"}


def passes(source, old, part):
    step(f"-- {source}/{part.__name__}")
    new = Tidewater(f"{source}-{part.__name__}", old)
    try:
        old.start()
        new.start()
        part(old, new)
        return True
    except Exception:
        traceback.print_exc()
        new.report()
        return False
    finally:
        clients.abandon_writers()
        kill_all(keep=old.processes)
        old.relay.reset()


def main(only):
    known = {name for source, (_, _, parts) in SOURCES.items() for part in parts for name in names(source, part)}
    if only - known:
        sys.exit(f"unknown: {', '.join(only - known)}; choose from {', '.join(sorted(known))}")
    failed = []
    for source, (version, brokers, parts) in SOURCES.items():
        if parts := [part for part in parts if not only or only & names(source, part)]:
            old = Kafka(source, version, brokers)
            failed += [f"{source}/{part.__name__}" for part in parts if not passes(source, old, part)]
            kill_all()
    if failed:
        sys.exit(f"FAILED: {','.join(failed)}; the logs are in {WORK}")
    shutil.rmtree(WORK)
    step("all parts passed")


os.environ["KRB5_CONFIG"] = os.environ["KRB5_KDC_PROFILE"] = str(WORK / "krb5.conf")
signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
try:
    main({name for argument in sys.argv[1:] for name in argument.split(",")})
finally:
    kill_all()
