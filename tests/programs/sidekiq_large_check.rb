# Sidekiq's script on large data: its scheduler moves 5,000 due jobs out of a schedule of 100,000, each exactly once.
require "sidekiq"
require "sidekiq/api"
require "sidekiq/scheduled"

PORTS = ENV.fetch("QUORATE_SURVIVORS").split(",").map(&:to_i)
SCHEDULED = 100_000
DUE = 5_000

def expect(what, expected, got)
  return if expected == got

  puts "FAILED #{what}: expected #{expected.inspect}, got #{got.inspect}"
  exit 1
end

login = { username: ENV.fetch("APP_USER"), password: ENV.fetch("APP_PASSWORD") }
ports = PORTS.cycle
connections = Queue.new(Array.new(8) { Redis.new(port: ports.next, db: 11, timeout: 90, **login) })
Sidekiq.redis = ConnectionPool.new(size: 8) { connections.pop }

now = Time.now.to_f
(0...SCHEDULED).each_slice(1000) do |numbers|
  at = numbers.first < DUE ? now - 60 : now + 3600
  Sidekiq::Client.push_bulk("class" => "Later", "queue" => "default", "args" => numbers.map { |n| [n] }, "at" => at)
end
expect("scheduled jobs", SCHEDULED, Sidekiq::ScheduledSet.new.size)

Array.new(8) { Thread.new { Sidekiq::Scheduled::Enq.new.enqueue_jobs } }.each(&:join)
enqueued = Sidekiq::Queue.new.map { |job| job.args.first }
expect("how many jobs were enqueued, and how many different ones", [DUE, DUE], [enqueued.size, enqueued.uniq.size])
expect("the last job that was enqueued", DUE - 1, enqueued.max)
expect("jobs that are still scheduled", SCHEDULED - DUE, Sidekiq::ScheduledSet.new.size)
puts "8 schedulers enqueued #{DUE} of #{SCHEDULED} scheduled jobs, each once"
