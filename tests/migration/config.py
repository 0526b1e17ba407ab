"""`quorate import` takes users, passwords and settings along, and locks nobody out."""

from harness import Client
from round_trip import NODE, NODE_PORT, OWN, REDIS, SECRET, binaries, error_of, major_version, node, quorate, redis

OLD, APP = "old" + SECRET, "app" + SECRET
SOURCE = f"redis://:{OLD}@{REDIS}"


def admits(user: str, password: str) -> bool:
    with Client(NODE_PORT) as client:
        return not error_of(client, "AUTH", user, password)


def setting(client: Client, name: str) -> str:
    return client("CONFIG", "GET", name)[1].decode()


def configuration(client: Client) -> list:
    return client.pipeline([("ACL", "LIST"), ("CONFIG", "GET", "*")])


def from_a_running_server(binary: str) -> None:
    flags = ["--databases", 20, "--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru", "--timeout", 900]
    with node() as (_, cluster), redis(binary, *flags, "--repl-diskless-sync-delay", 0) as (_, source):
        major = major_version(source)
        source.pipeline([("SELECT", 19), ("SET", "app:a", 1), ("CONFIG", "SET", "requirepass", OLD)])
        source("AUTH", OLD)
        if major >= 6:
            source(
                "ACL", "SETUSER", "app", "on", f">{APP}", "~app:*", "&app:*" if major > 6 else "on", "+@all", "-@admin"
            )
            source("ACL", "SETUSER", "guest", "on", "nopass", "~*", "+@read")
        if major >= 7:
            source("ACL", "SETUSER", "app", "-cluster|reset", "-cluster|keyslot", "(~shared:* +get)")
        before = configuration(cluster)
        move = ["import", "--from", SOURCE, "--to", NODE]

        preview, _ = quorate(*move, "--with-config", "--dry-run")
        assert preview["config"]["settings"]["maxmemory"] == str(100 << 20), preview
        assert configuration(cluster) == before

        done, said = quorate(*move, "--with-config", "--cut-over-when-lag-below", 1000)
        assert done["event"] == "cut-over" and done["config"] == preview["config"], done
        assert done["config"]["users"] == (["app", "default", "guest"] if major >= 6 else ["default"]), done
        expected = {
            "databases": "20",
            "maxmemory-policy": "allkeys-lru",
            "timeout": "900",
            "min-replicas-to-write": "0",
        }
        assert {name: setting(cluster, name) for name in expected} == expected
        assert admits("default", OLD) and admits("default", OWN) and not admits("default", "other")
        if major >= 6:
            assert "'guest' has no password" in said and not admits("guest", "any"), said
            app = Client(NODE_PORT, APP, "app")
            assert app.pipeline([("SELECT", 19), ("GET", "app:a"), ("PUBLISH", "app:news", 1)]) == [b"OK", b"1", 0]
            assert "NOPERM" in error_of(app, "GET", "other") and "NOPERM" in error_of(app, "CONFIG", "GET", "port")
        if major >= 7:
            assert app("GET", "shared:a") is None and "NOPERM" in error_of(app, "CLUSTER", "KEYSLOT", "a")

        again, _ = quorate(*move, "--config-only")
        assert again == {"event": "configured", "config": {"users": [], "settings": {}}}, again

        cluster("FLUSHALL")
        _, said = quorate(*move, "--by-scan", "--cut-over-when-changes-below", 10, "--no-fence")
        assert "not imported without --with-config: the password" in said and "maxmemory-policy" in said, said


def from_files() -> None:
    with node() as (servers, cluster), redis("redis-server") as (server, source):
        source.pipeline([("SET", "large", b"x" * 3_000_000), ("SAVE",)])
        conf, users = servers.directory / "redis.conf", servers.directory / "users.acl"
        move = ["import", server.directory / "dump.rdb", "--to", NODE, "--on-conflict", "replace"]
        before = configuration(cluster)

        conf.write_text("port 6379\ninclude more-*.conf\naclfile users.acl\ntimeout soon\n")
        (servers.directory / "more-1.conf").write_text(
            "maxmemory 2mb\nmaxmemory-policy allkeys-random\nslowlog-max-len x\n"
        )
        users.write_text(f"user app on {APP}\nuser other on +gett\n")
        _, said = quorate(*move, "--redis-conf", conf, status=2)
        assert all(place in said for place in ("redis.conf:4", "more-1.conf:3", "users.acl:1", "users.acl:2")), said
        assert configuration(cluster) == before and cluster("DBSIZE") == 0

        # A source without a password, whose memory limit is too low for the data.
        conf.write_text("port 6379\nprotected-mode no\nmaxmemory 2mb\nmaxmemory-policy allkeys-random\n")
        _, said = quorate(*move, "--redis-conf", conf)
        assert "keeps its own" in said and "maxmemory 2097152 is not copied" in said and "port" in said, said
        assert not admits("default", "any") and cluster("DBSIZE") == 1 and setting(cluster, "protected-mode") == "yes"

        # A failed import changes no login.
        conf.write_text(f"user default on >{OLD} ~* &* +@all -@dangerous\n")
        quorate(*move[:-2], "--redis-conf", conf, status=3)
        assert not admits("default", OLD)

        # These rules deny the commands of the import itself.
        for changed in (["default", "quorate-admin"], []):
            done, _ = quorate(*move, "--redis-conf", conf)
            assert done["config"]["users"] == changed and done["compared"]["same"] == 1, done
        assert admits("default", OLD) and admits("quorate-admin", OWN) and not admits("default", OWN)

        # A user that may not change users fails before it writes data.
        admin = Client(NODE_PORT, OWN, "quorate-admin")
        admin.pipeline([("FLUSHALL",), ("ACL", "SETUSER", "loader", "on", f">{APP}", "~*", "+@all", "-acl|setuser")])
        users.write_text(f"user app on >{APP} ~* +get\n")
        _, said = quorate(*move[:3], f"redis://loader:{APP}@{NODE}", "--acl-file", users, status=3)
        assert "NOPERM" in said and admin("DBSIZE") == 0, said


def into_an_open_cluster() -> None:
    with node(password=None) as (servers, _):
        conf = servers.directory / "redis.conf"
        conf.write_text(f'requirepass "{OLD}"\n')
        for changed in (["default"], []):
            done, _ = quorate("import", "--config-only", "--redis-conf", conf, "--to", NODE, password="")
            assert done["config"]["users"] == changed, done
        assert admits("default", OLD) and not admits("default", "any")


if __name__ == "__main__":
    for name, binary in binaries():
        from_a_running_server(binary)
        print(f"{name}: users and settings are imported", flush=True)
    from_files()
    into_an_open_cluster()
    print("redis.conf and ACL files are imported")
