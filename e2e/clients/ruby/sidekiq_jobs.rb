# Tests Sidekiq with a worker process, which loads this file too: see application.sh.

require "sidekiq"
require "sidekiq/api"

# In seconds. It only ends hangs.
TIMEOUT = 60

class AppendJob
  include Sidekiq::Job

  def perform(list, value)
    Sidekiq.redis { |redis| redis.rpush(list, value) }
  end
end

class ClockJob
  include Sidekiq::Job

  def perform(due)
    AppendJob.new.perform("clock", Time.now.to_f >= due ? "due" : "early")
  end
end

class FlakyJob
  include Sidekiq::Job

  def perform(name)
    raise "this attempt fails" if Sidekiq.redis { |redis| redis.incr("attempts-#{name}") } == 1

    AppendJob.new.perform("recovered", name)
  end
end

return if Sidekiq.server?

def check(description, actual, expected)
  abort "#{description}: #{actual.inspect}, expected #{expected.inspect}" unless actual == expected
end

# Calls the block until it returns the expected value.
def await(description, expected)
  deadline = Time.now + TIMEOUT
  sleep 0.05 until (actual = yield) == expected || Time.now > deadline
  check(description, actual, expected)
end

def list(name)
  Sidekiq.redis { |redis| redis.lrange(name, 0, -1) }
end

def add_before_the_worker
  due = Time.now.to_f + 2
  ClockJob.perform_at(due, due)
  Sidekiq::Client.push_bulk("class" => AppendJob, "args" => (1..100).map { |number| ["bulk", number] })
  AppendJob.set(queue: "critical").perform_async("critical", "done")
  Sidekiq::Queue.new.find_job(AppendJob.perform_async("bulk", "deleted")).delete
  sizes = Sidekiq::Queue.all.to_h { |queue| [queue.name, queue.size] }
  check("queues", sizes, { "critical" => 1, "default" => 100 })
  check("scheduled jobs", Sidekiq::ScheduledSet.new.map(&:klass), ["ClockJob"])
end

def retries
  FlakyJob.perform_async("retry")
  FlakyJob.set(retry: 0).perform_async("dead")
  [Sidekiq::RetrySet.new, Sidekiq::DeadSet.new].each do |jobs|
    await("errors in #{jobs.name}", ["this attempt fails"]) { jobs.map { |job| job["error_message"] } }
    # As the web interface does. An automatic retry is due after at least 15 seconds.
    jobs.retry_all
    await("last recovered job", jobs.name) { list("recovered").last }
  end
end

def remote_control
  processes = Sidekiq::ProcessSet.new
  await("queues of the processes", [%w[critical default]]) { processes.map { |entry| entry["queues"] } }
  # The process reads signals with its next heartbeat.
  processes.each(&:stop!)
end

ENV["REDIS_URL"] = ARGV[0]
add_before_the_worker
options = ["--require", File.expand_path(__FILE__), "--queue", "critical", "--queue", "default"]
worker = spawn({ "REDIS_URL" => ARGV[1] }, "sidekiq", *options)
await("jobs of a bulk", (1..100).to_a) { list("bulk").map(&:to_i).sort }
await("job of another queue", ["done"]) { list("critical") }
retries
# A new process looks for scheduled jobs after 10 to 15 seconds.
await("delayed job", ["due"]) { list("clock") }
remote_control
await("exit status of the worker", 0) { Process.wait2(worker, Process::WNOHANG)&.last&.exitstatus }
stats = Sidekiq::Stats.new
check("processed and failed jobs", [stats.processed, stats.failed], [106, 2])
check("remaining jobs", stats.enqueued + stats.scheduled_size + stats.retry_size + stats.dead_size, 0)
