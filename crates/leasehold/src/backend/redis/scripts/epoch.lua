-- epoch.lua — record when this server's process was first used, and what it may have lost.
--
-- A new process may lack locks that are still held. Clients then acquire nothing for a grace period,
-- which counts from the first use. They must all agree on that time, so one script reads and writes
-- it. Running it again changes nothing, unless the client brings news.
--
-- KEYS[1]  epoch    string: `<run id>@<first use>@<follows>@<lost before>`
--                     run id       the process that the other fields describe; 0 if none was told
--                     first use    when this script first ran on it, in microseconds
--                     follows      1 if it may replace another process, and so has a grace period
--                     lost before  writes from before this time may be gone. If no loss is known, it
--                                  is 1 once a former process's key has survived, and 0 before
-- ARGV[1]  purpose  `write` before a request about a lock; `late` before the late start of a job,
--                   which another host may have run; `read` to change nothing
-- ARGV[2]  cold     1 if the server's script cache has just shown that its process is new
-- ARGV[3]  span     for how many microseconds after its first use a process can still be cold
-- ARGV[4]  knew     the run id of the process that this client last knew; may be empty
-- ARGV[5]  silence  microseconds since that process last answered
--
-- Returns  {the key's value, now, the server's run id or an empty string}

-- How far a promoted replica may have lagged behind its primary, in microseconds.
local LAG = 5000000
-- A client dates a promotion if the former primary has answered it so shortly before the first use.
local RECENT = 120000000

-- A field of INFO. It is nil if an ACL or a service forbids the command, or the server lacks the field.
local function field(section, name)
  local info = redis.pcall('INFO', section)
  return type(info) == 'string' and string.match(info, '\n' .. name .. ':([%w-]+)') or nil
end

local purpose, is_cold, knew = ARGV[1], ARGV[2] == '1', ARGV[4]
local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local old = redis.call('GET', KEYS[1]) or ''
local was, start, follows, lost = string.match(old, '^(%w+)@(%d+)@([01])@(%d+)$')
local run = field('server', 'run_id')
-- A serverless cache reports 0 for every process.
if run == '0' then run = nil end
local has_ids = run and was and was ~= '0'
local is_other = has_ids and was ~= run
local knew_other = run and knew ~= '' and knew ~= run

-- Without both run ids, a server that is still cold after that span is another process.
if not was or is_other or not has_ids and is_cold and now - start > tonumber(ARGV[3]) then
  start, follows = now, '0'
end
-- Once set, the flag stays, or a client that knows less would end the period for all.
if is_cold or is_other or knew_other then follows = '1' end

-- A job that was due before `lost` may have lost its run marker, so clients do not start it. Too
-- early a time repeats a job, and too late a time skips one, so each date needs evidence. It never
-- falls: what an earlier crash has lost is still lost.
lost = math.max(lost or 0, is_other and 1 or 0)
if is_other or knew_other or run and purpose == 'late' then
  -- The uptime is in whole seconds, so this is rounded up.
  local started = (time[1] - (field('server', 'uptime_in_seconds') or 0) + 1) * 1000000
  -- A promoted replica has a second offset. From Redis 7 on, a restarted primary has one too, but it
  -- has received no replication.
  local offset = field('replication', 'second_repl_offset')
  local is_promoted = offset and offset ~= '-1' and field('stats', 'total_net_repl_input_bytes') ~= '0'
  -- A missing offset is no evidence. If such a server follows another process, both causes count.
  local may_be_promoted = is_promoted or not offset and (knew_other or lost > 0)
  if not is_promoted and is_other then
    -- An append-only file has every write. A key that was not read from disk has come with a slot.
    local is_from_disk = field('persistence', 'rdb_last_load_keys_loaded') ~= '0'
    if is_from_disk and field('persistence', 'aof_enabled') ~= '1' then
      lost = math.max(lost, started)
    end
  elseif not is_promoted and knew_other and lost == 0 then
    -- Not even the former key has survived.
    lost = started
  end
  -- Redis does not date a promotion, which may have happened long before the first use.
  if may_be_promoted and (purpose == 'late' or knew_other and start - (now - ARGV[5]) <= RECENT) then
    lost = math.max(lost, started, start - LAG)
  end
end

-- After the clock was set back, a first use in the future would prolong the period by that step.
local new = string.format('%s@%.0f@%s@%.0f', run or was or '0', math.min(start, now), follows, lost)
if new ~= old and purpose ~= 'read' then
  -- A server that is out of memory refuses SET, unless the script has already written something.
  redis.call('DEL', KEYS[1])
  redis.call('SET', KEYS[1], new)
end
return { new, string.format('%.0f', now), run or '' }
