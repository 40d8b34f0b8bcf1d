// Types that many scripts use, so that none has to import them.

type Page = import("./shared/address.js").Page;
type Query = import("./shared/address.js").Query;
type Visit = import("./shared/address.js").Visit;
type Watched<T> = import("./shared/api.js").Watched<T>;
type Outcome = import("./shared/dialog.js").Outcome;
type Tone = import("./shared/words.js").Tone;
type Merchant = import("./merchants/merchant.js").Merchant;
type Story = import("./payments/payment.js").Story;
type Line = import("./payments/payments.js").Line;
