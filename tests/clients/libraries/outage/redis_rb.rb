# redis-rb. ../outages.py describes the roles and their output.
#
#     redis_rb.rb ROLE KEY HOST:PORT
require "redis"

# In seconds: after WATCH, so that an outage is likely to begin there, and after an error.
PAUSE = 0.2

def attempt(errors)
  yield
rescue errors => error
  warn "#{error.class}: #{error.message}"
  sleep PAUSE
end

def subscriber(client, key)
  loop do
    attempt(Redis::BaseConnectionError) do
      client.subscribe(key) { |on| on.message { |_, message| puts "received #{message}" } }
    end
  end
end

def pair(client, key, number)
  replies = client.multi do |transaction|
    transaction.sadd?("#{key}:first", number)
    transaction.sadd?("#{key}:second", number)
  end
  puts "committed #{number}" if replies
end

def conflict(client, key, number)
  client.watch("#{key}:watched")
  sleep PAUSE
  client.incr("#{key}:watched")
  puts "aborted #{number}" unless client.multi { |transaction| transaction.sadd?("#{key}:unguarded", number) }
end

$stdout.sync = true
role, key, address = ARGV
puts "loaded"
$stdin.gets
options = { reconnect_attempts: 10, reconnect_delay: 0.05, reconnect_delay_max: 1.0, timeout: 5 }
# A new connection has no watches, and `multi` reconnects even inside `without_reconnect`.
options[:reconnect_attempts] = 0 if role == "transactions"
client = Redis.new(url: "redis://#{address}", username: ENV.fetch("APP_USER"), password: ENV.fetch("APP_PASSWORD"), **options)
if role == "subscriber"
  subscriber(client, key)
else
  (1..).each do |number|
    attempt(Redis::BaseError) { pair(client, key, number) }
    attempt(Redis::BaseError) { conflict(client, key, number) }
  end
end
