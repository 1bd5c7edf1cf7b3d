// Bucket configurations that are lists of rules: lifecycle and CORS. Rules stay XML elements, so that saving one rule keeps
// everything that the console does not understand.

import { VARYING_MINIMUM_SIZE } from "./configuration.js";
import { parse } from "./s3.js";

/** @typedef {{ root: string, rule: string }} RuleSet */

/** @type {RuleSet} */
export const LIFECYCLE = { root: "LifecycleConfiguration", rule: "Rule" };
/** @type {RuleSet} */
export const CORS = { root: "CORSConfiguration", rule: "CORSRule" };

/** A parser would turn a literal carriage return into a line feed. @param {Element} element */
export const serialize = (element) => new XMLSerializer().serializeToString(element).replaceAll("\r", "&#13;");

/** @param {string} text @param {RuleSet} set */
export const rulesIn = (text, set) => [...parse(text).querySelectorAll(set.rule)];

/** Adds, replaces or removes one rule. The configuration is read again, because other rules may have changed.
 * @param {import("./configuration.js").Document} stored @param {RuleSet} set
 * @param {Element | undefined} old The rule as it was loaded, unless it is new.
 * @param {string} xml The new rule, or an empty text to remove the old one.
 */
export async function saveRule(stored, set, old, xml) {
  const current = await stored.readAgain();
  const texts = rulesIn(current, set).map(serialize);
  const index = old ? texts.indexOf(serialize(old)) : texts.length;
  if (index < 0) throw new Error("Another client has changed this rule. Reload the page to see the current rules.");
  const content = texts.toSpliced(index, 1, xml).join("");
  const suffix = current.endsWith(VARYING_MINIMUM_SIZE) ? VARYING_MINIMUM_SIZE : "";
  return stored.save(content && `<${set.root}>${content}</${set.root}>${suffix}`);
}
