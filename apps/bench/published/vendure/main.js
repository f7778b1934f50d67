// Vendure's configuration and entry points. Usage: main.js api ADDRESS PORT | worker | seed
process.env.VENDURE_DISABLE_TELEMETRY = "true";
process.env.NODE_ENV = "production";
const { hash } = require("node:crypto");
const { writeFileSync } = require("node:fs");
const vendure = require("@vendure/core");
const email = require("@vendure/email-plugin");

const [role, hostname = "127.0.0.1", port = 0] = process.argv.slice(2);
const config = {
  apiOptions: { hostname, port: Number(port) },
  authOptions: {
    tokenMethod: "bearer",
    superadminCredentials: { identifier: "ann", password: "only-for-tests" },
    passwordHashingStrategy: {
      hash: async (password) => hash("sha256", password),
      check: async (password, digest) => hash("sha256", password) === digest,
    },
  },
  dbConnectionOptions: { type: "postgres", url: process.env.DATABASE_URL, synchronize: role === "seed" },
  paymentOptions: { paymentMethodHandlers: [] },
  jobQueueOptions: { activeQueues: ["send-email", "update-search-index", "apply-collection-filters"] },
  plugins: [
    vendure.DefaultJobQueuePlugin.init({ pollInterval: 500 }),
    vendure.DefaultSearchPlugin.init({}),
    email.EmailPlugin.init({
      handlers: email.defaultEmailHandlers,
      templateLoader: new email.FileBasedTemplateLoader(`${process.env.NODE_PATH}/@vendure/email-plugin/templates`),
      transport: { type: "smtp", host: process.env.MAIL_HOST, port: Number(process.env.MAIL_PORT) },
      globalTemplateVars: { fromAddress: "shop@example.com", verifyEmailAddressUrl: "http://localhost/verify" },
    }),
  ],
};

// Creates a product, and saves an administrator's session token.
async function seed() {
  const app = await vendure.bootstrap(config);
  await app.get(vendure.Populator).populateInitialData({
    defaultLanguage: "en",
    defaultZone: "Europe",
    countries: [{ name: "Austria", code: "AT", zone: "Europe" }],
    taxRates: [{ name: "Standard", percentage: 20 }],
    shippingMethods: [],
    paymentMethods: [],
  });
  let token = "";
  for (const mutation of [
    'login(username: "ann", password: "only-for-tests")',
    'createProduct(input: {translations: [{languageCode: en, name: "Mug", slug: "mug", description: ""}]})',
    `createProductVariants(input: [{productId: 1, sku: "mug", price: 900, stockOnHand: 1000000,
       translations: [{languageCode: en, name: "Mug"}]}])`,
  ]) {
    const response = await fetch(`${await app.getUrl()}/admin-api`, {
      method: "POST",
      headers: { "content-type": "application/json", authorization: `Bearer ${token}` },
      body: JSON.stringify({ query: `mutation { ${mutation} { __typename } }` }),
    });
    const { errors } = await response.json();
    if (errors) throw new Error(JSON.stringify(errors));
    token ||= response.headers.get("vendure-auth-token");
  }
  writeFileSync("token", token);
  await app.get(vendure.JobQueueService).start();
  const database = app.get(vendure.TransactionalConnection).rawConnection;
  do await new Promise((resolve) => setTimeout(resolve, 1000));
  while ((await database.query('select 1 from job_record where "settledAt" is null')).length);
  process.exit();
}

if (role === "seed") seed();
else if (role === "api") vendure.bootstrap(config);
else vendure.bootstrapWorker(config).then((worker) => worker.startJobQueue());
