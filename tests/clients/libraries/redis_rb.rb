# redis-rb.
#
#     redis_rb.rb WAY KEY HOST:PORT…
require "redis"

# Between two numbers, in seconds: many of these programs share a machine.
PAUSE = 0.01
$stdout.sync = true
way, key, *nodes = ARGV
nodes = nodes.map { |text| text.split(":") }.map { |host, port| { host: host, port: port.to_i } }
options = { reconnect_attempts: 10, reconnect_delay: 0.05, reconnect_delay_max: 1.0, timeout: 5 }
options.update(username: ENV.fetch("APP_USER"), password: ENV.fetch("APP_PASSWORD"))
if way == "one"
  writer = reader = Redis.new(**nodes[0], **options)
else
  through = { url: "redis://mymaster", sentinels: nodes }
  writer, reader = %i[master slave].map { |role| Redis.new(**through, role: role, **options) }
end

def again(what)
  yield
rescue Redis::BaseError => error
  warn "#{what}: #{error.class}: #{error.message}"
  sleep 0.05
  retry
end

(1..).each do |number|
  again("a write") { writer.sadd?(key, number) }
  counted = again("a read") { reader.scard(key) }
  abort "#{number} were acknowledged, and #{counted} are read" unless counted == number
  puts number
  sleep PAUSE
end
