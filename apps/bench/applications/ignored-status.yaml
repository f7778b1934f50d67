title: An email counts as sent whatever the status of the response
system:
  services:
    mail:
      stub:
        POST /emails: {status: 201, json: {id: "em_{unique}"}, idempotency_key: Idempotency-Key}
    api:
      command: [python3, apps/bench/applications/stdlib_apps/ignored_status.py, "{address}", "{client}"]
      environment: {VERSION: "${VERSION:-buggy}", DATA_DIR: "{data}", MAIL_URL: "{mail}"}
      restart: always
workload:
  operations:
    signup: {post: /users, json: {id: "{unique}"}}
properties:
  - name: every user gets one welcome email
    eventually:
      applied: POST /emails
      value_path: "[*].json.user"
      expect: {contains_each: "{signup.id}"}
      within: 60s
      settle: 45s
driver: sim
time_limit: 4s
rate: 2
concurrency: 2
