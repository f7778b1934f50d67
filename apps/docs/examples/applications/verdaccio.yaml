title: Verdaccio keeps every package that it has accepted
description: |
  Users log in and publish packages while the registry is killed.
  Install: npm install --prefix . verdaccio@6.8.0
system:
  cwd: .
  command: [node_modules/.bin/verdaccio, --config, config.yaml, --listen, "{address}:{client}"]
  files:
    config.yaml: |
      storage: {data}/storage
      auth:
        htpasswd:
          file: {data}/htpasswd
      packages:
        "**":
          access: $authenticated
          publish: $authenticated
  healthcheck: {get: /-/ping}
  timeout: 3s
driver: live
nodes: 1
concurrency: 3
time_limit: 12s
workload:
  login:  # Registers a new user.
    put: /-/user/org.couchdb.user:user{unique}
    json: {name: "user{unique}", password: example-password}
    capture: {token: token}
  operations:
    publish:
      put: /pkg-{unique}
      headers: {Authorization: "Bearer {login.token}"}
      json:
        name: pkg-{unique}
        dist-tags: {latest: 1.0.0}
        versions:
          1.0.0:
            name: pkg-{unique}
            version: 1.0.0
            dist: {tarball: "http://localhost/pkg-{unique}/-/package.tgz"}
        _attachments:
          package.tgz: {data: aGVsbG8=, length: 5}
properties:
  - name: every published package can be downloaded
    eventually:
      get: /{publish.name}/-/package.tgz
      headers: {Authorization: "Bearer {login.token}"}
      expect: hello
      within: 5s
  # This fails if a kill interrupts a publish: the list ends at the incomplete package.
  - name: every published package is listed
    eventually:
      get: /-/all
      headers: {Authorization: "Bearer {login.token}"}
      value_path: "*.name"
      expect: {contains_each: "{publish.name}"}
      within: 5s
nemesis:
  - {fault: kill, interval: 3s}
