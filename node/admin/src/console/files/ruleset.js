// Bucket configurations that are lists of rules: lifecycle and CORS. Rules stay XML elements, so that saving one rule keeps
// everything that the console does not understand.

import { VARYING_MINIMUM_SIZE } from "./configuration.js";
import { checkUnchanged } from "./form.js";
import { inXml, parse } from "./s3.js";

/** @typedef {{ root: string, rule: string }} RuleSet */

/** @type {RuleSet} */
export const LIFECYCLE = { root: "LifecycleConfiguration", rule: "Rule" };
/** @type {RuleSet} */
export const CORS = { root: "CORSConfiguration", rule: "CORSRule" };

/** A parser would turn a literal carriage return into a line feed. @param {Element} element */
export const serialize = (element) => new XMLSerializer().serializeToString(element).replaceAll("\r", "&#13;");

/** An element with a text, or nothing if the text is empty. @param {string} name @param {string} text */
export const textElement = (name, text) => text && `<${name}>${inXml(text)}</${name}>`;

/** The XML of an element in which some children are replaced. All others stay as they are.
 * @param {string} name @param {Element | null | undefined} old
 * @param {Record<string, string>} replacements The new XML by the name of the children; empty to remove them.
 */
export function withChildren(name, old, replacements) {
  const kept = [...(old?.children ?? [])].filter(({ localName }) => !(localName in replacements));
  return `<${name}>${[...kept.map(serialize), ...Object.values(replacements)].join("")}</${name}>`;
}

/** @param {string} text @param {RuleSet} set */
export const rulesIn = (text, set) => [...parse(text).querySelectorAll(set.rule)];

/** The position of a rule among the current ones, or -1. A rule is identified by its content and, because equal rules are
 * permitted, by the number of equal ones before it.
 * @param {Element} rule As it was loaded. @param {Element[]} current
 */
function positionOf(rule, current) {
  const isEqual = (/** @type {Element} */ other) => serialize(other) === serialize(rule);
  const rank = [...(rule.parentElement?.children ?? [])].filter(isEqual).indexOf(rule);
  const match = current.filter(isEqual)[rank];
  return match ? current.indexOf(match) : -1;
}

/** The props of a form for one rule.
 * @param {import("./configuration.js").Document} stored @param {RuleSet} set @param {Element} [rule] None for a new rule.
 */
export function ruleForm(stored, set, rule) {
  const xml = rule ? serialize(rule) : null;
  const read = async () => (rule && positionOf(rule, rulesIn(await stored.read(), set)) >= 0 ? xml : null);
  return { stored: xml, read, noun: "rule", save: (/** @type {string} */ next) => saveRule(stored, set, rule, next) };
}

/** Adds, replaces or removes one rule. The configuration is read again, because other rules may have changed.
 * @param {import("./configuration.js").Document} stored @param {RuleSet} set
 * @param {Element | undefined} old The rule as it was loaded, unless it is new.
 * @param {string} xml The new rule, or an empty text to remove the old one.
 */
export async function saveRule(stored, set, old, xml) {
  const current = await stored.read();
  if (parse(current).querySelector("parsererror")) {
    throw new Error("The rules contain a character that browsers cannot process. Change them with an S3 client.");
  }
  const rules = rulesIn(current, set);
  const texts = rules.map(serialize);
  const index = old ? positionOf(old, rules) : texts.length;
  if (old) checkUnchanged(serialize(old), texts[index], "rule");
  const content = texts.toSpliced(index, 1, xml).join("");
  const suffix = current.endsWith(VARYING_MINIMUM_SIZE) ? VARYING_MINIMUM_SIZE : "";
  return stored.save(content && `<${set.root}>${content}</${set.root}>${suffix}`);
}
