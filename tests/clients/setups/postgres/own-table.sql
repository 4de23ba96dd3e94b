create table items (id bigint, name text)
