// As rounds.py, for the JavaScript programs.
import { setTimeout as sleep } from "node:timers/promises";

// Between two numbers: many of these programs share a machine.
const PAUSE_MS = 10;
export const login = { username: process.env.APP_USER, password: process.env.APP_PASSWORD };

export async function rounds(add, count) {
    for (let number = 1; ; number += 1) {
        await again("a write", () => add(String(number)));
        const counted = await again("a read", count);
        if (counted !== number) {
            console.error(`${number} were acknowledged, and ${counted} are read`);
            process.exit(1);
        }
        console.log(number);
        await sleep(PAUSE_MS);
    }
}

async function again(what, call) {
    for (;;) {
        try {
            return await call();
        } catch (error) {
            console.error(`${what}: ${error}`);
            await sleep(50);
        }
    }
}
