// Repeats the access control list (ACL) of an object in the request that copies it, because S3 does not copy it.

import { call, pathOf, read, resultOf } from "./s3.js";

const ALL_USERS = "http://acs.amazonaws.com/groups/global/AllUsers";

/** The headers that give a new object the grants of this one. There are none for the default ACL.
 * @param {string} bucket @param {string} key @param {string} [version]
 */
export async function aclHeaders(bucket, key, version) {
  const query = { acl: "", ...(version && { versionId: version }) };
  const response = await call("GET", pathOf(bucket, key), { query }).catch((error) => {
    throw new Error(`Its ACL cannot be read, and would be lost: ${error.message}`);
  });
  const xml = resultOf(response, "AccessControlPolicy");
  // If this grant were stored, the object would stay public after its bucket has become private.
  const isPublicReadImplied = response.headers.has("x-trellis-implied-public-read");
  const grants = [...xml.querySelectorAll("Grant")]
    .map((grant) => ({ id: read(grant, "ID"), uri: read(grant, "URI"), permission: read(grant, "Permission") }))
    .filter(({ uri, permission }) => !(isPublicReadImplied && uri === ALL_USERS && permission === "READ"));
  /** @type {import("./sign.js").Texts} */
  const headers = {};
  if (grants.every(({ id }) => id === read(xml, "Owner > ID"))) return headers;
  for (const { id, uri, permission } of grants) {
    const name = `x-amz-grant-${permission.toLowerCase().replace("_", "-")}`;
    headers[name] = [headers[name], uri ? `uri="${uri}"` : `id="${id}"`].filter(Boolean).join(", ");
  }
  return headers;
}
