-- epoch.lua — note when this server's process was first used, and whether it follows another.
--
-- KEYS[1]  epoch    string: `<run id>@<first use>@<follows>@<lost before>`. The times are in
--                   microseconds. follows is 1 or 0. A write from before the last time may have
--                   been lost; it is 0 if no loss is known
-- ARGV[1]  witness  1 if this client has used another process, and an outage has affected it
--
-- Returns  {the key's value, now}; nothing if the server tells no run id
--
-- Why a script: all clients must agree on the first use, from which the grace period counts.

-- How far a promoted replica may have lagged, in microseconds.
local LAG = 5000000

local function field(section, name)
  local info = redis.pcall('INFO', section)
  return type(info) == 'string' and string.match(info, '\n' .. name .. ':([%w-]+)')
end

local run = field('server', 'run_id')
if not run then return {} end
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]

-- A process lacks no write from after its start, unless it was a replica then. An append-only
-- file keeps the earlier ones too, if the key of the former process shows that it has survived.
local function lost_before(has_survived)
  local started = (time[1] - (field('server', 'uptime_in_seconds') or 0) + 1) * 1000000
  -- From Redis 7 on, a restarted primary has a second offset too, but has received no replication.
  local was_replica = field('replication', 'second_repl_offset') ~= '-1'
    and field('stats', 'total_net_repl_input_bytes') ~= '0'
  if was_replica then return math.max(started, now - LAG) end
  return has_survived and field('persistence', 'aof_enabled') == '1' and 0 or started
end

local old = redis.call('GET', KEYS[1]) or ''
local was, start, followed, lost = string.match(old, '^(%w+)@(%d+)@([01])@(%d+)$')
if was ~= run then start, followed = now, '0' end
local follows = (followed == '1' or was and was ~= run or ARGV[1] == '1') and '1' or '0'
if follows ~= followed then lost = math.max(lost or 0, lost_before(was and was ~= run)) end
-- The clock may have been set back.
local new = string.format('%s@%.0f@%s@%.0f', run, math.min(start, now), follows, lost or 0)
if new ~= old then
  -- After a deletion, a full server allows the write that follows.
  redis.call('DEL', KEYS[1])
  redis.call('SET', KEYS[1], new)
end
return { new, string.format('%.0f', now) }
