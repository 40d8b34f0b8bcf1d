// Types that many scripts use, so that none has to import them.

type Page = import("./address.js").Page;
type Query = import("./address.js").Query;
type Visit = import("./address.js").Visit;
type Outcome = import("./dialog.js").Outcome;
type Tone = import("./widgets.js").Tone;
