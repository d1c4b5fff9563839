// SPDX-License-Identifier: Apache-2.0
// Creates elements and patches the DOM in place, preserving focus, selection and expanded sections.
// Text is always inserted as text, so an API response can never inject markup.

const SVG = "http://www.w3.org/2000/svg";
const HANDLERS = ["onclick", "onchange", "oninput", "onsubmit", "ontoggle"];
// Attributes that the user controls. Patching must not reset them.
const THEIRS = new Set(["open", "value"]);

function make(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === false || value === null || value === undefined) continue;
    if (HANDLERS.includes(name)) element[name] = value;
    else if (name === "style") for (const [rule, to] of Object.entries(value)) element.style.setProperty(rule, to);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false));
  return element;
}

export const h = (tag, attributes, ...children) => make(document.createElement(tag), attributes, children);
export const svg = (tag, attributes, ...children) => make(document.createElementNS(SVG, tag), attributes, children);

// gtm's messages put commands between backticks.
export const prose = (text) =>
  text.split("`").map((part, index) => (index % 2 ? h("code", {}, part) : part));

export function render(parent, ...children) {
  const wanted = document.createElement("div");
  wanted.append(...children.flat(Infinity).filter(Boolean));
  patchChildren(parent, wanted);
}

// Each wanted node reuses the first old node of its kind, so a section that appears does not replace those after it.
function patchChildren(old, wanted) {
  const unused = new Map();
  for (const node of [...old.childNodes].reverse()) {
    const kind = kindOf(node);
    if (!unused.has(kind)) unused.set(kind, []);
    unused.get(kind).push(node);
  }
  const pairs = [...wanted.childNodes].map((node) => [unused.get(kindOf(node))?.pop(), node]);
  for (const node of [...unused.values()].flat()) node.remove();
  let next = old.firstChild;
  for (const [present, node] of pairs) {
    if (present && present === next) next = next.nextSibling; else old.insertBefore(present ?? node, next);
    if (present) patch(present, node);
  }
}

const kindOf = (node) =>
  `${node.nodeName} ${node.dataset?.key ?? (node.nodeName === "SECTION" ? node.getAttribute("aria-labelledby") ?? node.getAttribute("aria-label") : "")}`;

function patch(old, wanted) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== wanted.data) old.data = wanted.data;
    return;
  }
  // A custom element draws its own content.
  if (old.update) { old.update(wanted.spec); return; }
  for (const { name } of [...old.attributes]) {
    if (!wanted.hasAttribute(name) && !THEIRS.has(name)) old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    // The Content Security Policy forbids setting the style attribute, but allows the CSSOM.
    if (name === "style") { if (old.style.cssText !== wanted.style.cssText) old.style.cssText = wanted.style.cssText; continue; }
    if (old.getAttribute(name) !== value && !(THEIRS.has(name) && old.matches("input, details"))) old.setAttribute(name, value);
  }
  for (const name of HANDLERS) old[name] = wanted[name];
  // An input that reports each edit shows the view's value, so the two cannot disagree.
  if (wanted.oninput && old.value !== wanted.value) old.value = wanted.value;
  const choice = old.matches("select") ? wanted.value : null;
  patchChildren(old, wanted);
  if (choice !== null && old.value !== choice) old.value = choice;
}
