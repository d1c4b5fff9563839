-- SPDX-License-Identifier: Apache-2.0
-- Run this once on the primary, in the database `postgres`. Then give the role a password.
create role gtm_heartbeat login;
create table public.gtm_heartbeat (site text primary key, written_at timestamptz not null);
grant select, insert, update on public.gtm_heartbeat to gtm_heartbeat;
