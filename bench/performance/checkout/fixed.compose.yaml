# Overrides the tutorial's Compose file. The worker sends an idempotency key, and records a sale in
# the statement that marks its order as paid.
services:
  worker:
    command:
      - sh
      - -c
      - >-
        sed -e 's/headers = {/&"Idempotency-Key": str(order_id), /'
        -e '/insert into analytics/d'
        -e "s/update orders/with sale as (insert into analytics (event) values ('sale')) &/"
        shop.py >fixed.py && exec python fixed.py work
