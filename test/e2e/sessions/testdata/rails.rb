# The client program for Active Record, the database layer of Rails; see drivers_test.go.

require "active_record"

PROGRAM = Integer(ARGV[0])
ActiveRecord::Base.establish_connection(adapter: "postgresql") # libpq reads the environment

class Commit < ActiveRecord::Base; end
class Author < ActiveRecord::Base; end
class Book < ActiveRecord::Base; end

def now = (Time.now.to_f * 1000).round

def run(client)
  (1..).each do |n|
    sleep(client == 0 || n <= 6 ? 0.01 : rand * 1.5)
    began = now
    committed = false
    begin
      # Like Rails, return the connection to the pool after each request.
      result = ActiveRecord::Base.with_connection do |connection|
        id = Commit.transaction do
          commit = Commit.create!(program: PROGRAM, client: client, n: n)
          connection.execute("SELECT pg_sleep(0.2)")
          commit.id
        end
        committed = true
        key = n % 100
        # Each connection numbers its prepared statements. Vary their order, so that one name has several meanings.
        models = client.even? ? [Author, Book] : [Book, Author]
        codes = models.to_h { |model| [model, model.find(key).code] }
        got = Commit.find(id).values_at(:program, :client, :n) + codes.values_at(Author, Book)
        want = [PROGRAM, client, n, 1000 + key, 2000 + key]
        got == want ? "ok" : "wrong answer: #{got} instead of #{want}"
      end
    rescue StandardError => e
      result = "error: #{e.class}: #{e.message}".tr("\n", " ")
    end
    $stdout.syswrite("#{client} #{n} #{began} #{now} #{committed} #{result}\n")
  end
end

Thread.abort_on_exception = true
4.times.map { |client| Thread.new { run(client) } }.each(&:join)
