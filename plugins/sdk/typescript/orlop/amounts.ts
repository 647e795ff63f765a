// The resources of pods and nodes.

/** Milli-CPU, bytes or units by resource name, and 0 for any other name. Requires `resources: true`. */
export type Amounts = Readonly<Record<string, number>>;

const isResource = (key: string | symbol) => typeof key === "string" && key !== "toJSON" && !(key in {});
const ZEROS = new Proxy({}, { get: (target, key) => (isResource(key) ? 0 : Reflect.get(target, key)) });

export const withZeros = (amounts: Record<string, number>): Amounts => Object.setPrototypeOf(amounts, ZEROS);
