-- epoch.lua — record when this server's process was first used, and whether it replaces another.
--
-- A process that replaces another may lack locks that are still held. Clients then acquire nothing
-- for a grace period, which counts from the first use. They must all agree on that time, so one script
-- reads and writes it. Running it again changes nothing, unless a witness brings news.
--
-- KEYS[1]  epoch    string: `<run id>@<first use>@<follows>@<lost before>`
--                     run id       the process that the other fields describe
--                     first use    when this script first ran on it, in microseconds
--                     follows      1 if it replaces another process, and so has a grace period
--                     lost before  writes from before this time may be gone; 0 if none can be
-- ARGV[1]  witness  1 if this client has used another process, and its end has affected the client.
--                   Without a witness, a server that has lost this key too looks like a new one.
--
-- Returns  {the key's value, now}; nothing if the server tells no run id

-- How far a promoted replica may have lagged behind its primary, in microseconds.
local LAG = 5000000

-- A field of INFO. It is false or nil if an ACL forbids the command, or the server lacks the field.
local function field(section, name)
  local info = redis.pcall('INFO', section)
  return type(info) == 'string' and string.match(info, '\n' .. name .. ':([%w-]+)')
end

-- Without a run id, a restart cannot be noticed.
local run = field('server', 'run_id')
if not run then return {} end
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]

-- The time before which writes may be gone. A job that was due earlier may have lost its run marker,
-- so clients do not start it. Too early a time repeats a job, and too late a time skips one.
-- has_survived says that the former process's epoch key is still here.
local function lost_before(has_survived)
  -- The uptime is in whole seconds, so this is rounded up.
  local started = (time[1] - (field('server', 'uptime_in_seconds') or 0) + 1) * 1000000
  -- A promoted replica has a second offset. From Redis 7 on, a restarted primary has one too, but it
  -- has received no replication.
  local was_replica = field('replication', 'second_repl_offset') ~= '-1'
    and field('stats', 'total_net_repl_input_bytes') ~= '0'
  -- A replica lacks the last writes of its primary, however long it has been running.
  if was_replica then return math.max(started, now - LAG) end
  -- A restarted primary has every write since its start. It has the earlier ones too if it has
  -- loaded an append-only file. The old key shows that the file was not lost or emptied.
  return has_survived and field('persistence', 'aof_enabled') == '1' and 0 or started
end

local old = redis.call('GET', KEYS[1]) or ''
local was, start, followed, lost = string.match(old, '^(%w+)@(%d+)@([01])@(%d+)$')
-- If the key is missing or describes another process, this is the first use.
if was ~= run then start, followed = now, '0' end
-- The key of another process proves a restart or a failover, and so does a witness. Once set, the flag
-- stays, or a client that is no witness would end the period for all.
local follows = (followed == '1' or was and was ~= run or ARGV[1] == '1') and '1' or '0'
-- The loss is dated only when the flag is set, because a replica's date would rise with each run. It
-- never falls: what an earlier crash has lost is still lost.
if follows ~= followed then lost = math.max(lost or 0, lost_before(was and was ~= run)) end
-- After the clock was set back, a first use in the future would prolong the period by that step.
local new = string.format('%s@%.0f@%s@%.0f', run, math.min(start, now), follows, lost or 0)
if new ~= old then
  -- A server that is out of memory refuses SET, unless the script has already written something.
  redis.call('DEL', KEYS[1])
  redis.call('SET', KEYS[1], new)
end
return { new, string.format('%.0f', now) }
