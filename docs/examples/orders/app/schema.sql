create table idempotency_keys (key text primary key);
create table orders (id bigserial primary key, customer text, number bigint);
create table outbox (id bigserial primary key, message text);
