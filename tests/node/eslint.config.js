const js = require("@eslint/js");
const globals = require("globals");

// Browser APIs that Chrome 69 lacks. tsc rejects newer built-ins, but has one DOM for all versions.
const NEWER_APIS =
  "/^(aria[A-Z].*|replaceChildren|dateStyle|timeStyle|globalThis|structuredClone|queueMicrotask|randomUUID|requestSubmit|AbortSignal)$/";
// The same for Chrome 109.
const AFTER_109 =
  "/^(any|canParse|(show|hide|toggle)Popover|requestClose|startViewTransition|setHTMLUnsafe|getHTML|moveBefore|parse.*OptionsFromJSON|getClientCapabilities)$/";

module.exports = [
  js.configs.recommended,
  { languageOptions: { globals: { ...globals.node, ...globals.browser } } },
  {
    // Scripts of one page, which see each other's names: tsc knows them.
    files: ["loadgen/load/src/report/page/*.js", "switch/http/src/checkout/*/*.js", "packaging/manual/theme/*.js"],
    languageOptions: { sourceType: "script" },
    rules: { "no-undef": "off", "no-unused-vars": ["error", { vars: "local" }] },
  },
  {
    // Chrome 109 is the last for Windows 7.
    files: ["switch/admin/src/console/*/*.js"],
    languageOptions: { ecmaVersion: 2022 },
    rules: { "no-restricted-syntax": ["error", { selector: `MemberExpression[property.name=${AFTER_109}]`, message: "Chrome 109 lacks this." }] },
  },
  {
    // WeChat on older phones. iOS 15 rejects a whole script for one lookbehind or static block.
    files: ["switch/http/src/portal/page/*.js", "switch/web/shared/*.js"],
    languageOptions: { ecmaVersion: 2022 },
    rules: {
      "no-restricted-syntax": ["error", ...[
        `MemberExpression[property.name=${AFTER_109}]`, "Identifier[name=/^(AbortSignal|randomUUID|requestSubmit|showPicker)$/]",
        "Literal[regex.pattern=/\\(\\?<[=!]/]", "StaticBlock",
      ].map(selector => ({ selector, message: "iOS 15.4 or Chrome 98 lacks this." }))],
    },
  },
  {
    // Older Alipay apps embed Chrome 69.
    files: ["switch/http/src/checkout/**/*.js"],
    languageOptions: { ecmaVersion: 2018 },
    rules: { "no-restricted-syntax": ["error", { selector: `Identifier[name=${NEWER_APIS}]`, message: "Chrome 69 lacks this." }] },
  },
];
