# A producer with redis-rb 4, with a new connection for each request. See ../applications.py.
require "json"
require "redis"

def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)
def stamp(label) = "#{label}\t#{now}"

$stdout.sync = true
label = ARGV.fetch(0)
site = JSON.parse(ENV.fetch("SITE"), symbolize_names: true)
options = {
  url: "redis://#{site[:name]}",
  sentinels: site[:hosts].map { |host| { host:, port: site[:sentinel_port] } },
  password: site[:password],
  timeout: site[:timeout],
  reconnect_attempts: site[:retries],
  reconnect_delay: site[:backoff_base],
  reconnect_delay_max: site[:backoff_max],
}

loop do
  client = Redis.new(options)
  result = begin
    client.lpush(site[:produced], stamp(label))
    "ok"
  rescue Redis::BaseError => error
    error.inspect
  ensure
    client.close
  end
  puts "#{stamp(label)}\t#{result}"
  sleep site[:interval] - (now % site[:interval])
end
