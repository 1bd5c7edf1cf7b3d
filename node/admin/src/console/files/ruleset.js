// Bucket configurations that are lists of rules: lifecycle and CORS. Rules stay XML elements, so that saving one rule keeps
// everything that the console does not understand.

import { call, parse } from "./s3.js";
import { nullOn } from "./versions.js";

/** @typedef {{ query: string, root: string, rule: string }} RuleSet */

/** @type {RuleSet} */
export const LIFECYCLE = { query: "lifecycle", root: "LifecycleConfiguration", rule: "Rule" };
/** @type {RuleSet} */
export const CORS = { query: "cors", root: "CORSConfiguration", rule: "CORSRule" };

/** This lifecycle setting is a header, and a PUT without it resets it. */
const MINIMUM_SIZE = "x-amz-transition-default-minimum-object-size";

/** A parser would turn a literal carriage return into a line feed. @param {Element} element */
export const serialize = (element) => new XMLSerializer().serializeToString(element).replaceAll("\r", "&#13;");

/** @param {string} bucket @param {RuleSet} set */
export async function loadRules(bucket, set) {
  const response = await call("GET", `/${bucket}`, { query: { [set.query]: "" } }).catch(nullOn(404));
  const rules = response ? [...parse(response.text).querySelectorAll(set.rule)] : [];
  return { rules, minimumSize: response?.headers.get(MINIMUM_SIZE) };
}

/** Adds, replaces or removes one rule. The configuration is read again, because other rules may have changed.
 * @param {string} bucket @param {RuleSet} set
 * @param {Element | undefined} old The rule as it was loaded, unless it is new.
 * @param {string} xml The new rule, or an empty text to remove the old one.
 */
export async function saveRule(bucket, set, old, xml) {
  const { rules, minimumSize } = await loadRules(bucket, set);
  const texts = rules.map(serialize);
  const index = old ? texts.indexOf(serialize(old)) : texts.length;
  if (index < 0) throw new Error("Another client has changed this rule. Reload the page to see the current rules.");
  const content = texts.toSpliced(index, 1, xml).join("");
  const query = { [set.query]: "" };
  if (!content) return call("DELETE", `/${bucket}`, { query });
  const body = `<${set.root}>${content}</${set.root}>`;
  return call("PUT", `/${bucket}`, { query, headers: minimumSize ? { [MINIMUM_SIZE]: minimumSize } : {}, body });
}
