// The source of random bytes for orlop.js. SpiderMonkey reads them from the host.

export const randomBytes = (count) => crypto.getRandomValues(new Uint8Array(count));
