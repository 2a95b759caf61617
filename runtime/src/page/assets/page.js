// Asks for the locks every two seconds and shows them. Keys and names are always shown as text.
"use strict";

const INTERVAL = 2000;
// The polling interval while the first scan is incomplete.
const SHORT_INTERVAL = 500;

// A relative address would keep the name and password of `https://name:password@host/`, which fetch refuses.
const address = (query) => `${location.origin}${location.pathname}?${query}`;
const element = (id) => document.getElementById(id);
const rows = new Map();
let answer = null;
let receivedAt = 0;
let asked = 0;
let isPaused = false;
// The row to unlock if the user confirms.
let chosen = null;

// Control characters, and those that are invisible or change the direction of the text around them.
const SIGNS = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Co}\p{Cn}\p{Cs}]/u;

function showText(node, text) {
  if (node.shownText === text) return;
  node.shownText = text;
  const parts = [];
  let plain = "";
  for (const character of text) {
    if (!SIGNS.test(character)) {
      plain += character;
      continue;
    }
    const sign = document.createElement("span");
    sign.className = "sign";
    sign.textContent = `\\u{${character.codePointAt(0).toString(16)}}`;
    parts.push(plain, sign);
    plain = "";
  }
  node.replaceChildren(...parts, plain);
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

function make(parent, tag, className, text) {
  const node = document.createElement(tag);
  if (className) node.className = className;
  if (text) node.textContent = text;
  parent.append(node);
  return node;
}

// An owner is `<instance>/<id>`, or what another program wrote.
function instanceOf(owner) {
  return owner.replace(/\/[0-9a-f]{32}(\+\d+)?$/, "");
}

function makeRow() {
  const row = document.createElement("tr");
  row.setAttribute("role", "row");
  const cell = (className) => {
    const node = make(row, "td", className);
    node.setAttribute("role", "cell");
    return node;
  };
  const keyCell = cell("key-cell");
  const parts = { row, key: make(keyCell, "span", "key") };
  // Blanks, so that screen readers do not read two words as one.
  keyCell.append(" ");
  parts.kind = make(keyCell, "span", "badge");
  parts.name = make(keyCell, "span", "name");
  const holder = cell("holder");
  parts.instance = make(holder, "span", "owner");
  holder.append(" ");
  parts.here = make(holder, "span", "badge", "this process");
  parts.age = cell("number age");
  const left = cell("left");
  parts.left = make(left, "span");
  parts.bar = make(left, "progress");
  // The adjacent text gives the same information.
  parts.bar.setAttribute("aria-hidden", "true");
  parts.waiters = cell("number waiters");
  parts.action = cell("action");
  parts.unlock = make(parts.action, "button", "", "Unlock");
  parts.unlock.type = "button";
  parts.unlock.addEventListener("click", () => ask(parts));
  return parts;
}

function kindOf(lock) {
  if (lock.limit === null) return "";
  return lock.limit === 0 ? "shared" : `at most ${lock.limit}`;
}

function showRow(lock) {
  const id = JSON.stringify([lock.key, lock.owner]);
  let parts = rows.get(id);
  if (!parts) {
    parts = makeRow();
    rows.set(id, parts);
  }
  parts.lock = lock;
  const instance = instanceOf(lock.owner);
  showText(parts.key, lock.key);
  showText(parts.name, lock.name && lock.name !== lock.key ? lock.name : "");
  showText(parts.instance, instance);
  parts.instance.title = lock.owner;
  parts.kind.textContent = kindOf(lock);
  parts.kind.hidden = lock.limit === null;
  parts.here.hidden = !lock.here;
  parts.waiters.textContent = lock.waiters;
  parts.row.classList.toggle("contended", lock.waiters > 0);
  parts.action.hidden = !answer.unlock;
  parts.unlock.setAttribute("aria-label", `Unlock ${lock.key}, held by ${instance}`);
  return [id, parts];
}

function ageOf(lock, since) {
  if (lock.exact) return duration(lock.age_ms + since);
  // The exact age is unknown if the lock was already held when first seen.
  return lock.age_ms < 1000 ? "not known" : `over ${duration(lock.age_ms + since)}`;
}

// Updates the times that change between two responses.
function tick() {
  const since = performance.now() - receivedAt;
  for (const { lock, row, age, left, bar } of rows.values()) {
    age.textContent = ageOf(lock, since);
    bar.hidden = lock.left_ms === null;
    if (bar.hidden) {
      left.textContent = "no end";
      continue;
    }
    const rest = Math.max(0, lock.left_ms - since);
    const lease = Math.max(lock.lease_ms, lock.left_ms, 1);
    // A lease is renewed when a third of it is over. With less than half left, a renewal is missing.
    const isLate = rest < lease / 2;
    left.textContent = rest === 0 ? "none" : `${timeLeft(rest)}${isLate ? ", not renewed" : ""}`;
    bar.max = lease;
    bar.value = rest;
    row.classList.toggle("late", isLate && rest > 0);
    row.classList.toggle("over", rest === 0);
  }
}

function count(number, one, many) {
  return number === 1 ? `1 ${one}` : `${number} ${many}`;
}

function summarize() {
  const isSearch = element("search").value.trim() !== "";
  let text = count(answer.matching, "lock", "locks");
  if (isSearch) text += ` of ${answer.total}`;
  text += answer.waiting === 0 ? ", nobody waits" : `, ${answer.waiting} waiting`;
  if (!answer.complete) text += ", still searching the store";
  element("summary").textContent = text;
  const [shown, empty] = [answer.locks.length, element("empty")];
  empty.hidden = shown > 0;
  if (!empty.hidden) {
    const missing = isSearch ? "No lock matches" : "No lock is held";
    empty.textContent = answer.complete ? missing : "Searching the store …";
  }
}

function render() {
  const shown = answer.locks.map(showRow);
  const ids = new Set(shown.map(([id]) => id));
  for (const [id, parts] of rows) {
    if (!ids.has(id)) {
      parts.row.remove();
      rows.delete(id);
    }
  }
  // Only misplaced rows move, so that a selection in a row stays. A button that moves loses the
  // focus.
  const focused = document.activeElement;
  const body = element("locks").tBodies[0];
  shown.forEach(([, { row }], index) => {
    if (body.rows[index] !== row) body.insertBefore(row, body.rows[index] ?? null);
  });
  if (focused !== document.activeElement && focused.isConnected) focused.focus({ preventScroll: true });
  element("locks").hidden = shown.length === 0;
  element("actions").hidden = !answer.unlock;
  tick();
  summarize();
  renderFailures();
  showBox("note", answer.note ?? "");
  showText(element("instance"), answer.instance);
}

function renderFailures() {
  const items = answer.failures.map((failure) => {
    const item = document.createElement("li");
    item.className = failure.kind;
    const times = failure.times === 1 ? "" : ` ${failure.times} times`;
    make(item, "strong", "", (failure.kind === "lost" ? "Lost" : "Timed out") + times);
    showText(make(item, "span", "key"), failure.key);
    showText(make(item, "p"), `${duration(failure.ago_ms)} ago: ${failure.reason}`);
    return item;
  });
  element("failures").replaceChildren(...items);
  element("no-failures").hidden = items.length > 0;
}

function trouble(text) {
  showBox("trouble", text);
  element("locks").classList.toggle("stale", text !== "");
}

async function load() {
  const number = ++asked;
  const query = new URLSearchParams({
    file: "locks.json",
    sort: element("sort").value,
    search: element("search").value,
  });
  try {
    const response = await fetch(address(query), { cache: "no-store", signal: AbortSignal.timeout(15000) });
    if (response.redirected || response.status === 401 || response.status === 403) {
      trouble("You are signed out, or may not see this page any more. Load it again.");
      return false;
    }
    if (!response.ok) throw new Error(`status ${response.status}`);
    const latest = await response.json();
    // Ignore this response if a newer request has been sent.
    if (number !== asked) return false;
    answer = latest;
    receivedAt = performance.now();
    trouble(answer.trouble === null ? "" : `What is shown may be old: ${answer.trouble}`);
    render();
    return true;
  } catch (error) {
    if (number === asked) trouble(`No answer from the service (${error.message}). What is shown is old.`);
    return false;
  }
}

async function follow() {
  if (!isPaused && !document.hidden) await load();
  setTimeout(follow, answer && !answer.complete ? SHORT_INTERVAL : INTERVAL);
}

async function search() {
  if (await load()) element("result").textContent = element("summary").textContent;
}

function ask(parts) {
  chosen = parts;
  showText(element("unlock-key"), parts.lock.key);
  showText(element("unlock-owner"), instanceOf(parts.lock.owner));
  showBox("unlock-trouble", "");
  element("confirm").disabled = false;
  element("unlock").showModal();
}

async function unlock() {
  const { key, owner } = chosen.lock;
  element("confirm").disabled = true;
  try {
    const response = await fetch(address("unlock"), {
      method: "POST",
      // A page of another site cannot send this header.
      headers: { "x-distlock-page": "1" },
      body: new URLSearchParams({ key, owner }),
    });
    if (!response.ok) throw new Error((await response.text()) || `status ${response.status}`);
    const done = await response.json();
    const name = instanceOf(owner);
    const rest = done.may_run_ms > 0 ? `, whose work may go on for up to ${timeLeft(done.may_run_ms)}` : "";
    showBox("done", done.was_held ? `${key} was taken from ${name}${rest}.` : `${name} did not hold ${key} any more.`);
    element("unlock").close();
    load();
  } catch (error) {
    showBox("unlock-trouble", `Nothing is known to have changed: ${error.message}`);
    element("confirm").disabled = false;
  }
}

element("controls").addEventListener("submit", (event) => event.preventDefault());
let typing = 0;
element("search").addEventListener("input", () => {
  clearTimeout(typing);
  typing = setTimeout(search, 150);
});
element("sort").addEventListener("change", search);
element("pause").addEventListener("click", (event) => {
  isPaused = !isPaused;
  event.target.setAttribute("aria-pressed", isPaused);
  if (!isPaused) load();
});
element("cancel").addEventListener("click", () => element("unlock").close());
element("confirm").addEventListener("click", unlock);
// The browser returns the focus to the button, unless its row is gone.
element("unlock").addEventListener("close", () => {
  if (!chosen.row.isConnected) element("search").focus();
});
document.addEventListener("visibilitychange", () => {
  if (!document.hidden && !isPaused) load();
});
const step = matchMedia("(prefers-reduced-motion: reduce)").matches ? 1000 : 200;
setInterval(() => isPaused || tick(), step);
follow();
