import os
import uuid

import requests

API = os.environ["BASE_URL"] + "/parse"


def test_sign_up_write_a_note_and_change_password():
    s = requests.Session()
    s.headers["X-Parse-Application-Id"] = "notes"
    name = "u" + uuid.uuid4().hex[:8]

    r = s.post(
        f"{API}/users",
        json={"username": name, "password": "first-pass", "email": f"{name}@example.com"},
    )
    assert r.status_code == 201
    user = r.json()
    s.headers["X-Parse-Session-Token"] = user["sessionToken"]

    r = s.post(f"{API}/classes/Note", json={"text": "buy milk"})
    assert r.status_code == 201
    assert s.get(f"{API}/classes/Note/{r.json()['objectId']}").json()["text"] == "buy milk"

    r = s.put(f"{API}/users/{user['objectId']}", json={"password": "second-pass"})
    assert r.status_code == 200
    assert s.get(f"{API}/users/me").status_code == 400  # the old session is revoked
