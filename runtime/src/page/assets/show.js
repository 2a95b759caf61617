// Puts texts and times on the page. Keys and names are always shown as text.
"use strict";

const element = (id) => document.getElementById(id);

// Control characters, and those that are invisible or change the direction of the text around them.
const SIGNS = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Co}\p{Cn}\p{Cs}]/u;

function showText(node, text) {
  if (node.shownText === text) return;
  node.shownText = text;
  const parts = [];
  let plain = "";
  // In a key, a space would vanish at either end or beside another one, and other blanks look like it.
  const [isKey, characters] = [node.classList.contains("key"), [...text]];
  for (const [at, character] of characters.entries()) {
    const isLoneSpace = character === " " && [at - 1, at + 1].every((near) => /\S/u.test(characters[near] ?? ""));
    if (!SIGNS.test(character) && !(isKey && /\s/u.test(character) && !isLoneSpace)) {
      plain += character;
      continue;
    }
    const sign = document.createElement("span");
    sign.className = "sign";
    sign.textContent = `\\u{${character.codePointAt(0).toString(16)}}`;
    parts.push(plain, sign);
    plain = "";
  }
  node.replaceChildren(...parts, ...(plain ? [plain] : []));
}

function showBox(id, text) {
  const box = element(id);
  showText(box, text);
  box.hidden = text === "";
}

function duration(milliseconds) {
  const seconds = Math.max(0, milliseconds) / 1000;
  if (seconds < 120) return `${Math.floor(seconds)} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86400)} days`;
}

// Shows tenths of a second below ten seconds, so that the countdown is visible.
function timeLeft(milliseconds) {
  return milliseconds < 10000 ? `${(milliseconds / 1000).toFixed(1)} s` : duration(milliseconds);
}

// A tick, or the end of its window, written as in the explanations that the service sends.
function date(milliseconds) {
  return new Date(milliseconds).toISOString().replace("T", " ").replace(/(\.000)?Z/, " UTC");
}

function make(parent, tag, className, text) {
  const node = document.createElement(tag);
  if (className) node.className = className;
  if (text) node.textContent = text;
  parent.append(node);
  return node;
}

function hasSelection(node) {
  const selection = getSelection();
  return !selection.isCollapsed && selection.containsNode(node, true);
}

// Puts `wanted` into `parent` in this order, and removes the other nodes that `known` lists. A node
// that moves loses its selected text, so while there is some, those that are there stay in place.
function arrange(parent, wanted, known, nodeOf) {
  const isKept = hasSelection(parent);
  const stays = new Set(wanted);
  for (const [id, entry] of known) {
    if (!stays.has(nodeOf(entry))) {
      nodeOf(entry).remove();
      known.delete(id);
    }
  }
  let before = parent.tHead ?? null;
  for (const node of wanted) {
    const next = before ? before.nextSibling : parent.firstChild;
    if (node !== next && !(isKept && node.parentNode === parent)) parent.insertBefore(node, next);
    before = node;
  }
}

function count(number, one, many) {
  return number === 1 ? `1 ${one}` : `${number} ${many}`;
}
