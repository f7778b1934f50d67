import csv

import weaklink


class Reporter(weaklink.User):
    def on_start(self):
        # Roundup checks these headers against `tracker_web`, and redirects to that URL.
        self.http.headers["Host"] = "localhost"
        self.http.headers["Origin"] = "http://localhost"
        self.http.headers["Referer"] = "http://localhost/bugs/"
        self.http.follow_redirects = False
        form = {"@action": "login", "__login_name": "admin", "__login_password": "secret"}
        self.http.post("/bugs/", data=form)
        assert "Hello, admin" in self.http.get("/bugs/").text

    @weaklink.operation
    def create(self):
        title = f"issue-{self.unique()}"
        self.record(title=title)
        form = {"@action": "new", "title": title, "priority": "bug"}
        assert self.http.post("/bugs/issue", data=form).status_code == 302


@weaklink.eventually(within="5s")
def every_issue_is_stored_once(run):
    export = run.http.get("/bugs/issue", params={"@action": "export_csv", "@columns": "title"})
    titles = [row["title"] for row in csv.DictReader(export.text.splitlines())]
    run.assert_exactly_once("create.title", titles)
