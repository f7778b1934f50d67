"""Create an event and its organizer, and save an API token."""

from datetime import date
from pathlib import Path

from django_scopes import scopes_disabled
from pretalx.event.models import Event
from pretalx.event.utils import create_organiser_with_team
from pretalx.person.models import User
from pretalx.person.models.auth_token import ENDPOINTS, WRITE_PERMISSIONS

with scopes_disabled():
    user = User.objects.create_user(email="ann@example.com", name="Ann")
    organiser, team = create_organiser_with_team(name="Club", slug="club", users=[user])
    team.all_events = team.can_change_submissions = team.can_change_event_settings = True
    team.save()
    day = date(2040, 1, 1)
    event = Event.objects.create(
        name="Conf", slug="conf", organiser=organiser, email=user.email, date_from=day, date_to=day
    )
    token = user.api_tokens.create(endpoints=dict.fromkeys(ENDPOINTS, WRITE_PERMISSIONS))
    token.events.add(event)
    Path("token").write_text(token.token)
