// Applies the chosen theme before the first paint, and runs the theme switch.
(() => {
  const { dataset } = document.documentElement;
  // Browsers may deny access to storage, for example in a frame.
  const storage = (use) => { try { return use(localStorage); } catch { return null; } };
  const chosen = new URLSearchParams(location.search).get("theme") ?? storage((it) => it.getItem("theme"));
  if (chosen === "light" || chosen === "dark") dataset.theme = chosen;
  addEventListener("click", ({ target }) => {
    if (!target.closest("#theme")) return;
    const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
    dataset.theme = (dataset.theme ?? system) === "dark" ? "light" : "dark";
    storage((it) => it.setItem("theme", dataset.theme));
  });
})();
