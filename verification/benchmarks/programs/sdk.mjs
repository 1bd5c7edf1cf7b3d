// A typical application of the AWS SDK for JavaScript: sdk.mjs upload|download|list|delete BUCKET [SOURCE] [TARGET]
import { createReadStream } from "node:fs";
import { mkdir, readdir, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { basename, join } from "node:path";

// Unlike `import`, `require` searches NODE_PATH.
const require = createRequire(import.meta.url);
const { S3, paginateListObjectsV2 } = require("@aws-sdk/client-s3");
const { Upload } = require("@aws-sdk/lib-storage");

const CONCURRENT_FILES = 8;
const [operation, Bucket, source, target] = process.argv.slice(2);
const client = new S3({ forcePathStyle: true });

async function concurrently(items, action) {
  const remaining = items.values();
  const work = async () => {
    for (const item of remaining) await action(item);
  };
  await Promise.all(Array.from({ length: CONCURRENT_FILES }, work));
}

async function* pages(Prefix) {
  for await (const { Contents } of paginateListObjectsV2({ client }, { Bucket, Prefix })) {
    if (Contents) yield Contents.map(({ Key }) => Key);
  }
}

const operations = {
  async upload() {
    await concurrently(await readdir(source), (name) => {
      const params = { Bucket, Key: `${target}/${name}`, Body: createReadStream(join(source, name)) };
      return new Upload({ client, params }).done();
    });
  },
  async download() {
    await mkdir(target);
    for await (const keys of pages(`${source}/`)) {
      await concurrently(keys, async (Key) => {
        const { Body } = await client.getObject({ Bucket, Key });
        await writeFile(join(target, basename(Key)), Body);
      });
    }
  },
  async list() {
    for await (const keys of pages()) console.log(keys.join("\n"));
  },
  async delete() {
    for await (const keys of pages()) {
      await client.deleteObjects({ Bucket, Delete: { Objects: keys.map((Key) => ({ Key })) } });
    }
  },
};
await operations[operation]();
