"""Create the tables and one product."""

import django
from django.conf import settings
from django.core.management import call_command

django.setup()
from django.apps import apps  # noqa: E402

settings.MIGRATION_MODULES = {
    app.label: None for app in apps.get_app_configs()
}  # like pytest --no-migrations
call_command("migrate", run_syncdb=True, verbosity=0, skip_checks=True)


def create(model, **fields):
    return apps.get_model(model).objects.create(**fields)


create(
    "address.Country", iso_3166_1_a2="GB", printable_name="United Kingdom", is_shipping_country=True
)
book = create(
    "catalogue.Product", title="Book", product_class=create("catalogue.ProductClass", name="Books")
)
create(
    "partner.StockRecord",
    product=book,
    partner=create("partner.Partner", name="Depot"),
    partner_sku="1",
    price=10,
    num_in_stock=1000,
)
