// Shows times in the browser's time zone.

/**
 * @param {number} n
 * @returns {string}
 */
const pad = (n) => String(n).padStart(2, "0");

/**
 * @param {Date} t
 * @returns {string}
 */
const clock = (t) => `${pad(t.getHours())}:${pad(t.getMinutes())}:${pad(t.getSeconds())}`;

/**
 * @param {Date} t
 * @returns {string}
 */
const full = (t) => `${t.getFullYear()}-${pad(t.getMonth() + 1)}-${pad(t.getDate())} ${clock(t)}`;

/**
 * @param {Date} t
 * @returns {string} such as "in 3 days" or "45 s ago"
 */
function relative(t) {
  const ahead = (t.getTime() - Date.now()) / 1000;
  const s = Math.abs(ahead);
  if (s < 2) return "just now";
  let text = `${Math.round(s / 31557600)} years`;
  if (s < 120) text = `${Math.floor(s)} s`;
  else if (s < 7200) text = `${Math.floor(s / 60)} min`;
  else if (s < 172800) text = `${Math.floor(s / 3600)} h`;
  else if (s < 730 * 86400) text = `${Math.round(s / 86400)} days`;
  return ahead > 0 ? `in ${text}` : `${text} ago`;
}

/** @type {Record<string, (t: Date) => string>} */
const formats = { full, clock, relative };

/** @param {ParentNode} root */
export function localizeTimes(root) {
  for (const element of root.querySelectorAll("time")) {
    const format = formats[element.dataset.format ?? ""];
    if (!format) continue;
    const t = new Date(element.dateTime);
    const text = format(t);
    if (element.textContent !== text) element.textContent = text;
    element.title = `${full(t)} (${element.dateTime})`;
  }
}
