// The patterns are relative to the repository's root, where `make lint-console` runs ESLint.
import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { rules: { eqeqeq: "error", "no-var": "error", "prefer-const": "error", "no-eval": "error", "no-implied-eval": "error" } },
  { files: ["internal/console/**"], languageOptions: { globals: globals.browser } },
  // Tests pass functions to the browser, so they use both sets of globals.
  { files: ["test/console/**"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
