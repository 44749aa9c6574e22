# Pauses the jobs of app.cron, waits for up to ten minutes for running ones, and runs ./deploy.sh.
# It needs jq, and the crontab's store and prefix in the environment.
#
# - Give it the crontab that you are about to deploy, so that it pauses new lines too.
# - Raise `--for 30m` if the wait and the deploy can take longer.
# - A job has only one pause, so the script leaves alone those that are paused already. It resumes
#   the others even if the deploy fails, which also ends a pause that somebody has set meanwhile.
# - It cannot wait for a line with --allow-overlap, and only prints "may still be running".
# - If the store's password is in a file, begin the script with
#     leasehold() { command leasehold --password-file PATH "$@"; }
set -e
file=$(leasehold crontab check app.cron --json)
state=$(leasehold jobs --crontab app.cron --json)
names=$(jq -nr --argjson file "$file" --argjson state "$state" \
  '[$file.jobs[].name] - [$state.paused[].name] | @sh')
eval "set -- $names"
crontab=$(cat app.cron)   # the deploy may replace the file
finish() {
  status=$?
  copy=$(mktemp || mktemp ./cron.XXXXXX)
  printf '%s\n' "$crontab" > "$copy"
  [ $# = 0 ] || leasehold jobs --resume --crontab "$copy" -- "$@" || status=1
  rm "$copy"
  exit "$status"
}
trap 'finish "$@"' EXIT
trap 'exit 1' HUP INT TERM
[ $# = 0 ] || leasehold jobs --pause --crontab app.cron --for 30m -- "$@"

is_idle() {
  leasehold status "$1" --json |
    jq -en 'input | all(.holders[]; .state != "running" and .state != "held")' > /dev/null
}
limit=$(($(date +%s) + 600))
printf %s "$file" | jq -r '.jobs[].name' | while read -r name; do
  until is_idle "$name"; do
    [ "$(date +%s)" -lt "$limit" ] || { echo "gave up waiting for $name" >&2; exit 1; }
    sleep 1
  done
done
./deploy.sh
