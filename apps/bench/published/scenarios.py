"""Send three writing requests to BASE_URL. Usage: scenarios.py APPLICATION INSTALL_DIRECTORY."""

import json
import os
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode, urlsplit


def post(path: str, body: str, headers: dict[str, str], status: int) -> bytes:
    """Return the body of the response, or exit if it has another status."""
    with closing(HTTPConnection(urlsplit(os.environ["BASE_URL"]).netloc, timeout=600)) as client:
        client.request("POST", path, body, headers)
        response = client.getresponse()
        content = response.read()
    if response.status != status:
        sys.exit(f"POST {path}: {response.status} {content[:2000]!r}")
    return content


def post_json(path: str, body: dict, authorization: str = "", status: int = 201) -> dict:
    headers = {"Content-Type": "application/json", "Authorization": authorization}
    return json.loads(post(path, json.dumps(body), headers, status))


def post_form(path: str, **fields: str) -> None:
    post(path, urlencode(fields), {"Content-Type": "application/x-www-form-urlencoded"}, 302)


def mutate(path: str, name: str, arguments: str, result_type: str, authorization: str = "") -> None:
    """Send a GraphQL mutation, and exit unless its result has this type."""
    query = f"mutation {name} {{ {name}({arguments}) {{ __typename }} }}"
    reply = post_json(path, {"operationName": name, "query": query}, authorization, 200)
    if reply.get("data") != {name: {"__typename": result_type}}:
        sys.exit(f"{name}: {reply}")


def run_pretalx(name: str, token: str) -> None:
    auth = f"Token {token}"
    submissions = "/api/events/conf/submissions/"
    talk = {"title": name, "abstract": "A talk", "submission_type": 1, "content_locale": "en"}
    code = post_json(submissions, talk, auth)["code"]
    person = {"email": f"{name}@mail.test", "name": name}  # pretalx sends no mail to example.com.
    post_json(f"{submissions}{code}/add-speaker/", person, auth, 200)
    post_json("/api/organisers/club/teams/1/invite/", {"email": person["email"]}, auth)


def run_vendure(name: str, token: str) -> None:
    text = f'languageCode: en, name: "{name}", slug: "{name}", description: "A product"'
    product = f"input: {{translations: [{{{text}}}]}}"
    mutate("/admin-api", "createProduct", product, "Product", f"Bearer {token}")
    customer = f'input: {{emailAddress: "{name}@example.com", password: "only-for-tests"}}'
    mutate("/shop-api", "registerCustomerAccount", customer, "Success")
    mutate("/shop-api", "addItemToOrder", "productVariantId: 1, quantity: 2", "Order")


def run_gitea(name: str, token: str) -> None:
    auth = f"token {token}"
    post_json("/api/v1/orgs", {"username": name}, auth)
    post_json(f"/api/v1/orgs/{name}/repos", {"name": "code", "auto_init": True}, auth)
    issue = {"title": name, "body": "Please look, @bob", "assignees": ["ann"]}
    post_json(f"/api/v1/repos/{name}/code/issues", issue, auth)


def run_wordpress(name: str, token: str) -> None:
    email = f"{name}@example.com"
    post_form("/wp-login.php?action=register", user_login=name, user_email=email)
    article = {"title": name, "content": "An article", "status": "publish"}
    key = post_json("/wp-json/wp/v2/posts", article, f"Basic {token}")["id"]
    post_form("/wp-comments-post.php", comment_post_ID=key, author=name, email=email, comment=name)


SCENARIOS = {
    "pretalx": run_pretalx,
    "vendure": run_vendure,
    "gitea": run_gitea,
    "wordpress": run_wordpress,
}

if __name__ == "__main__":
    application, directory = sys.argv[1:]
    saved_token = Path(directory, application, "token").read_text().strip()
    SCENARIOS[application](f"n{os.urandom(6).hex()}", saved_token)
