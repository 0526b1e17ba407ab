// What the JavaScript programs share. ../outages.py describes the roles and their output.
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

export const login = { username: process.env.APP_USER, password: process.env.APP_PASSWORD };
export const report = (error) => console.error(`${error}`);
// After WATCH, so that an outage is likely to begin there, and after an error.
export const pause = () => sleep(200);

export async function waitForStart() {
    console.log("loaded");
    await once(process.stdin, "data");
}

export async function transactions(pair, conflict) {
    for (let number = 1; ; number += 1) {
        for (const step of [pair, conflict]) {
            try {
                await step(String(number));
            } catch (error) {
                report(error);
                await pause();
            }
        }
    }
}
