// What JavaScript is held against: the rules that eslint recommends.

import { createRequire } from "node:module";

// tests/lint/run keeps the packages there.
const require = createRequire(new URL("../../target/lint-node/", import.meta.url));
const js = require("@eslint/js");
const globals = require("globals");

/** The scripts of a page; all else becomes empty lines, so that findings have the page's line numbers. */
const inline = {
  preprocess(text) {
    const parts = text.split(/(<script>|<\/script>)/);
    const emptied = parts.map((part, place) => (parts[place - 1] === "<script>" ? part : part.replace(/[^\n]/g, "")));
    return [{ text: emptied.join(""), filename: "inline.js" }];
  },
  postprocess: (findings) => findings.flat(),
};

export default [
  js.configs.recommended,
  { files: ["**/*.html"], processor: inline },
  { files: ["**/*.html/*.js"], languageOptions: { sourceType: "script" } },
  { files: ["crates/**"], languageOptions: { globals: globals.browser } },
  {
    files: ["crates/api/console/**"],
    ignores: ["crates/api/console/api/json.js"],
    rules: {
      "no-restricted-syntax": ["error", {
        selector: "CallExpression > MemberExpression:matches([property.name=json], [object.name=JSON][property.name=parse])",
        message: "This rounds 64-bit integers. Use parseJson or readJson from api/json.js.",
      }],
    },
  },
  { files: ["tests/**"], languageOptions: { globals: globals.node } },
];
