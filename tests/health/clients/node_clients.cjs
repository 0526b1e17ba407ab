// The clients with ioredis, BullMQ and node-redis. The arguments are their labels. See ../applications.py.
const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

const site = JSON.parse(process.env.SITE);
const { name, password } = site;
const sentinels = site.hosts.map((host) => ({ host, port: site.sentinel_port }));
const balancer = { host: "127.0.0.1", port: site.balancer_port };

const now = () => Number(process.hrtime.bigint()) / 1e9;
const stamp = (label) => `${label}\t${now()}`;

function report(label, result) {
    console.log(`${stamp(label)}\t${result}`);
}

// An event is no failed request, so it only goes to the log.
function logErrors(label, emitter) {
    return emitter.on("error", (error) => console.log(`event of ${label}: ${error}`));
}

async function repeat(label, request) {
    for (;;) {
        report(label, await request().then((item) => `ok ${item ?? ""}`.trim(), String));
        // A timer can fire a millisecond early.
        await sleep((site.interval - (now() % site.interval)) * 1000 + 2);
    }
}

function ioredisOptions(route) {
    return { ...(route === "sentinel" ? { sentinels, name } : balancer), password, maxRetriesPerRequest: null };
}

function connect(label, route, options) {
    return logErrors(label, new Redis({ ...ioredisOptions(route), ...options }));
}

async function produce(label, client) {
    await client.lpush(site.produced, stamp(label));
}

// The witness' part for BullMQ: adds a job to each queue whenever the witness has a new item.
async function feed(queueNames) {
    const { Queue } = require("bullmq");
    const queuesByHost = new Map();
    const open = (host) => {
        const connection = { host, port: site.redis_port, password, retryStrategy: () => 500 };
        return queueNames.map((queueName) => new Queue(queueName, { connection }).on("error", () => {}));
    };
    let last = "";
    for (;;) {
        const latest = readFileSync(site.latest_item, "utf8");
        if (latest !== last) {
            last = latest;
            const [host, item] = latest.split(" ");
            for (const queue of queuesByHost.getOrInsertComputed(host, open)) {
                queue.add("job", item, { removeOnComplete: true }).catch((error) => console.log(String(error)));
            }
        }
        await sleep(100);
    }
}

const clients = {
    "producer ioredis"(label, route) {
        const client = connect(label, route);
        repeat(label, () => produce(label, client));
    },
    "producer ioredis-new"(label, route) {
        repeat(label, () => {
            const client = connect(label, route, { commandTimeout: site.timeout * 1000 });
            return produce(label, client).finally(() => client.disconnect());
        });
    },
    "worker bullmq"(label, route) {
        const { Worker } = require("bullmq");
        const run = async (job) => report(label, `ok ${job.data}`);
        logErrors(label, new Worker(label, run, { connection: ioredisOptions(route) }));
    },
    "subscriber ioredis"(label, route) {
        connect(label, route)
            .on("message", (_, item) => report(label, `ok ${item}`))
            .subscribe(site.channel);
    },
    async "cache node-redis"(label, route) {
        const { createClient, createSentinel } = require("redis");
        const caching = { RESP: 3, clientSideCache: { ttl: 0, maxEntries: 0 } };
        const client =
            route === "sentinel"
                ? createSentinel({ name, sentinelRootNodes: sentinels, nodeClientOptions: { password }, ...caching })
                : createClient({ socket: balancer, password, ...caching });
        await logErrors(label, client).connect();
        repeat(label, () => client.get(site.cached));
    },
};

const labels = process.argv.slice(2);
if (labels[0] === "--feed") {
    feed(labels.slice(1));
} else {
    for (const label of labels) {
        const [role, library, route] = label.split(" ");
        clients[`${role} ${library}`](label, route);
    }
}
