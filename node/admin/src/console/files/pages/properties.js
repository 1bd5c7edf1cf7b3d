// The settings of a bucket that the console shows, and that only the owner's S3 client can change.

import { parse, read } from "../s3.js";
import { html, Name, SettingCard } from "../ui.js";
import { Facts } from "./object.js";

/** @param {{ tags: Record<string, string> }} props */
export const Tags = ({ tags }) => html`<${SettingCard} title="Tags" isInUse=${Object.keys(tags).length > 0}>
  <p class="hint">The owner sets tags with an S3 client. ${Object.keys(tags).length === 0 && "This bucket has none."}</p>
  <${Facts} pairs=${Object.entries(tags)} />
<//>`;

/** @param {{ text: string | null }} props */
export function Notifications({ text }) {
  const rules = [...parse(text ?? "").documentElement.children].filter((rule) => rule.querySelector("Event"));
  const describe = (/** @type {Element} */ rule) => {
    const events = [...rule.querySelectorAll("Event")].map(({ textContent }) => textContent);
    const filters = [...rule.querySelectorAll("FilterRule")].map(
      (filter) => `${read(filter, "Name").toLowerCase()} “${read(filter, "Value")}”`,
    );
    return [...events, ...filters].join(", ");
  };
  return html`<${SettingCard} title="Event notifications" isInUse=${rules.length > 0}>
    <p class="hint">The owner selects events for webhooks with an S3 client. ${rules.length === 0 && "This bucket sends none."}</p>
    <ul class="rules">
      ${rules.map(
        (rule) => html`<li><div>
          <strong><${Name} text=${read(rule, "Queue, Topic, CloudFunction")} /></strong>
          <div class="hint"><${Name} text=${describe(rule)} /></div>
        </div></li>`,
      )}
    </ul>
  <//>`;
}

/** @param {{ bucket: string, configuration: import("../configuration.js").Configuration }} props */
export function AccessControl({ bucket, configuration: { acl, ownership, public_access_block: block } }) {
  const pairs = [
    ["Bucket ACL", acl.map(({ grantee, permission }) => `${grantee}: ${permission}`).join(", ") || "private"],
    ["Object ownership", ownership ?? "default"],
    ["Public access block", block.join(", ") || "off"],
  ];
  const hasOwnBlock = block.length > 0 && block.join() !== "BlockPublicAcls,IgnorePublicAcls";
  return html`<${SettingCard} title="ACL and ownership" isInUse=${acl.length > 0 || ownership !== null || hasOwnBlock}>
    <p class="hint">
      The owner sets these with an S3 client. <a href="#/buckets/${bucket}/sharing">Change permissions or block public access</a>
    </p>
    <${Facts} pairs=${pairs} />
  <//>`;
}
