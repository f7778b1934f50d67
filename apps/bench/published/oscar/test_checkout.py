import os
import shutil
import uuid

from playwright.sync_api import expect, sync_playwright


def test_guest_checkout():
    with sync_playwright() as p:
        browser = p.chromium.launch(
            executable_path=shutil.which("chromium"),
            args=["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
        )
        page = browser.new_page(base_url=os.environ["BASE_URL"])
        page.goto("/catalogue/book_1/")
        page.get_by_role("button", name="Add to cart").click()
        page.get_by_role("link", name="Checkout now").click()
        page.fill("#id_username", f"{uuid.uuid4().hex[:8]}@example.com")
        page.get_by_role("button", name="Continue").click()
        for field, value in {
            "first_name": "Ann",
            "last_name": "Lee",
            "line1": "1 High St",
            "line4": "London",
            "postcode": "N1 9GU",
        }.items():
            page.fill(f"#id_{field}", value)
        page.get_by_role("button", name="Continue").click()
        page.click("#view_preview")
        page.click("#place-order")
        expect(page.locator("h1")).to_contain_text("confirmation")
