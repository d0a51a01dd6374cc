// The interfaces of the host, put in by the component's entry, or by a fake world in tests: nothing else in the SDK names them.

/** @type {Record<"machines" | "trees" | "clusters" | "run" | "u64", any>} */
export const world = { machines: null, trees: null, clusters: null, run: null, u64: BigInt };

/** Says who answers: `{ machines, trees, clusters, run }`. `u64` converts a number to what they take as WIT's `u64`. */
export function connect(interfaces) {
  Object.assign(world, interfaces);
}
