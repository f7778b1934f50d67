"""The text of a holder's nftables rules. The tests with an engine check their effect."""

from __future__ import annotations

from weaklink.apps.compose.containers.nft_rules import format_redirects, format_table


def test_only_allowed_addresses_are_accepted_before_the_rejection() -> None:
    script = format_table(["10.0.0.2", "10.0.0.3"], {})
    assert script.index("daddr { 10.0.0.2, 10.0.0.3,") < script.index("reject")


def test_external_network_removes_the_rules_of_an_earlier_run() -> None:
    script = format_table(None, {})
    assert "delete table" in script
    assert "chain" not in script


def test_connections_of_a_relay_are_not_redirected_again() -> None:
    script = format_table(None, ["10.0.0.2"]) + format_redirects(
        {("10.0.0.2", 80): ("127.0.0.1", 4000)}
    )
    redirect = script.index("ip daddr 10.0.0.2 tcp dport 80 dnat to 127.0.0.1:4000")
    assert script.index("meta mark") < redirect
