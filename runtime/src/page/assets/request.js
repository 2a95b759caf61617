// Sends a request to the service, and says in a sentence why it has failed.

// After this time without an answer, what is shown counts as stale.
const PATIENCE = 5000;

// A relative address would keep the name and password of `https://name:password@host/`, which fetch refuses.
const address = (query) => `${location.origin}${location.pathname}?${query}`;

const failure = (sentence, status) => Object.assign(new Error(sentence), { status });
const isRefusal = (status) => status === 401 || status === 403;

// Returns the JSON of the response. Otherwise throws an error with the `status`, if there was a response.
async function request(query, options) {
  let response, text;
  try {
    const always = { cache: "no-store", redirect: "manual", signal: AbortSignal.timeout(3 * PATIENCE) };
    response = await fetch(address(query), { ...always, ...options });
    text = await response.text();
  } catch (error) {
    throw failure(error.name === "TimeoutError" ? "the service did not answer in time." : "the service cannot be reached.");
  }
  // A redirect leads to a form for signing in.
  const status = response.type === "opaqueredirect" ? 401 : response.status;
  const type = response.headers.get("content-type") ?? "";
  if (response.ok && type.startsWith("application/json")) return JSON.parse(text);
  // The service gives its reasons for not unlocking as plain text, whereas a proxy may send a whole page.
  const hasReason = options?.method === "POST" && status !== 401 && type.startsWith("text/plain") && text !== "";
  if (hasReason) throw failure(text, status);
  if (isRefusal(status)) throw failure("you are signed out, or may not see this page any more. Load it again.", status);
  throw failure(`the service has answered with status ${status}.`, status);
}
