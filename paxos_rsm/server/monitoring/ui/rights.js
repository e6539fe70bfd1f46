/* The keys that the user may read, as far as the server tells users about their own roles. */

import { fromBase64 } from "./bytes.js";
import { call, overview } from "./server_api.js";

/** Returns ranges as `{key, end}`; `end` is empty for a single key. */
export async function readableRanges() {
  const { user } = await overview(); // a certificate may say who it is
  const { roles = [] } = await call("auth/user/get", { name: user });
  const answers = await Promise.all(roles.map((role) => call("auth/role/get", { role })));
  return answers.flatMap(({ perm = [] }) => perm)
    .filter((each) => each.permType !== "WRITE")
    .map((each) => ({ key: fromBase64(each.key), end: fromBase64(each.range_end) }));
}
