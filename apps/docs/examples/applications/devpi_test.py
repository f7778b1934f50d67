import weaklink


class Publisher(weaklink.User):
    def on_start(self):
        login = self.http.post("/+login", json={"user": "root", "password": "secret"})
        self.http.auth = ("root", login.json()["result"]["password"])
        # Only the first user creates the index. Weaklink tolerates the 409 that the others get.
        self.http.put("/root/dev", json={"bases": []})

    @weaklink.operation
    def upload(self):
        version = f"1.{self.unique()}"
        self.record(version=version)
        self.http.post(
            "/root/dev/",
            data={":action": "file_upload", "name": "demo", "version": version},
            files={"content": (f"demo-{version}.tar.gz", version.encode())},
        )


@weaklink.eventually(within="5s")
def every_release_can_be_downloaded(run):
    response = run.http.get("/root/dev/demo", headers={"Accept": "application/json"})
    releases = response.json().get("result", {}).values()
    links = [link["href"] for release in releases for link in release.get("+links", [])]
    run.assert_exactly_once("upload.version", [run.http.get(link).text for link in links])
