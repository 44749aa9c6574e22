"""`sequences.py URL`: makes the calls of the test kit's random sequences, one JSON line each."""

import asyncio
import json
import sys
import time

import leasehold

client = leasehold.connect(sys.argv[1], connect_timeout=30, call_timeout=30)
guards, acquisitions, jobs, running = {}, {}, {}, set()


def policy(step):
    span = step["span"] / 1000
    policies = {
        "never": {"renew": False},
        "at_most": {"at_most": span},
        "while_progress": {"progress_within": span},
    }
    return policies.get(step["renew"], {})


def granted(step, guard):
    if guard is None:
        return "declined"
    guards[step["lock"]] = guard
    tokens = [guard.fencing_tokens.get(it, 0) for it in step["name"].split(",")]
    return {"granted": {"tokens": tokens, "ttl": round(guard.ttl * 1000)}}


async def acquire(step, reply):
    name, kind, hold = step["name"], step["kind"], step["hold"] / 1000
    options = {"ttl": step["ttl"] / 1000, "label": str(step["lock"]), **policy(step)}
    if kind.endswith("job"):
        job = client.once_per(name, 2 * hold, retry_failed=kind != "job", **options)
        return await job.run_async(work, step, reply) or "declined"
    if step["wait"]:
        options["wait"] = step["wait"] / 1000
    if kind == "leader":
        lock = client.election(name).candidate(step["value"], **options)
    else:
        permit = {"permits": step["limit"], "weight": step["weight"]}
        kinds = {"any": {"any": True}, "read": {"shared": True}, "permit": permit}
        lock = client.lock(
            *name.split(","), at_least=hold or None, **kinds.get(kind, {}), **options
        )
    return granted(step, await (lock.acquire_async() if step["wait"] else lock.try_acquire_async()))


async def work(step, reply):
    """A job's work goes on, even after a loss, until a later step has released its guard."""
    jobs[step["lock"]] = asyncio.Event()
    reply(granted(step, leasehold.current_guard()))
    while not jobs[step["lock"]].is_set():
        try:
            await jobs[step["lock"]].wait()
        except asyncio.CancelledError:
            continue


def snapshot(status):
    holders = [
        {
            "owner": it.owner,
            "kept": it.kind == "kept",
            "mode": it.mode,
            "token": it.fencing_token,
            "remaining": int(it.remaining * 1000),
        }
        for found in status
        for it in found.holders
    ]
    return {"status": {"holders": holders}}


async def call(step, reply):
    name, value, ttl = step["name"], step["value"], step["ttl"] / 1000
    guard = guards.get(step["lock"])
    match step["call"]:
        case "acquire":
            return await acquire(step, reply)
        case "abort":
            acquisitions[step["lock"]]()
        case "check":
            remaining = guard.remaining
            guard.check()
            return {"valid": int(remaining * 1000)}
        case "extend":
            await guard.extend_async(ttl)
        case "proclaim":
            await guard.proclaim_async(value)
        case "progress":
            guard.progress()
        case "into_lease":
            try:
                return {"lease": await guard.into_lease_async()}
            except leasehold.Lost:
                await guard.release_async()
                raise
        case "release":
            jobs.get(step["lock"], asyncio.Event()).set()
            await guard.release_async()
        case "adopt":
            return granted(step, await client.adopt_async(value, **policy(step)))
        case "renew":
            return {"lease": await client.renew_async(value, ttl)}
        case "release_lease":
            await client.release_async(value)
        case "force_release":
            return {"answer": await client.force_release_async(name, value)}
        case "inspect":
            return snapshot([await client.inspect_async(name)])
        case "list":
            return snapshot(await client.list_async(name))
        case "leader":
            return {"leader": await client.election(name).leader_async()}
        case "observe":
            return {"leader": await anext(client.election(name).observe_async())}
        case "shutdown":
            await client.close_async()
    return "done"


async def serve(number, step):
    replies = []

    def reply(result):
        if not replies:
            replies.append(result)
            print(json.dumps([number, result]), flush=True)

    def cancel(task=asyncio.current_task()):  # noqa: B008
        if not replies:
            task.cancel()

    def cancel_after(turns):
        if turns:
            asyncio.get_running_loop().call_soon(cancel_after, turns - 1)
        elif not replies:
            time.sleep(step["stall"] / 1000)
            cancel()

    if step["call"] == "acquire":
        acquisitions[step["lock"]] = cancel
    if step["cancel"]:
        cancel_after(step["cancel"])
    try:
        reply(await call(step, reply))
    except asyncio.CancelledError:
        reply("cancelled")
    except leasehold.Error as error:
        reason = getattr(error, "reason", "")
        reply({"failed": {"code": error.code, "reason": reason, "message": str(error)}})


async def main():
    lines = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(lines)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    async for line in lines:
        running.add(asyncio.create_task(serve(*json.loads(line))))


asyncio.run(main())
