// Shows the link to the list of runs or to the campaign, unless the page was moved away from it. See `way_back.rs`.

/** @param {HTMLAnchorElement} link */
async function leadsToList(link) {
  // A server has its own paths, but it tells where the reader came from.
  if ([link.href, new URL(".", link.href).href].includes(document.referrer)) return true;
  if (link.protocol !== "file:") return false;
  // Without a hash, the name of a run directory has to do.
  if (!link.dataset.places) return /\/(latest|\d{4}-\d\d-\d\dT[^/]+)\/report\.html$/.test(location.pathname);
  const path = link.pathname.replace(/(%[\dA-F]{2})+/gi, (escaped) =>
    new TextDecoder().decode(Uint8Array.from(escaped.split("%").slice(1), (byte) => Number.parseInt(byte, 16))),
  );
  const hash = new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(path)));
  return link.dataset.places.includes(btoa(String.fromCharCode(...hash)));
}

export const wayBack = document.querySelector("#up");
if (wayBack instanceof HTMLAnchorElement) wayBack.hidden = !(await leadsToList(wayBack));
