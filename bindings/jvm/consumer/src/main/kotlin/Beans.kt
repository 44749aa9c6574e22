import dev.leasehold.spring.LockContext
import dev.leasehold.spring.WithLock
import org.springframework.boot.SpringApplication
import org.springframework.boot.autoconfigure.EnableAutoConfiguration
import org.springframework.boot.runApplication
import org.springframework.context.annotation.Import
import org.springframework.stereotype.Service
import org.springframework.transaction.annotation.Transactional
import org.springframework.transaction.support.TransactionSynchronizationManager

fun state(): String {
    check(TransactionSynchronizationManager.isActualTransactionActive())
    return LockContext.currentGuard().fencingTokens().keys.sorted().joinToString()
}

@JvmInline
value class AccountId(val id: Long)

interface Ledger {
    @WithLock("accounts/#{#id}")
    @Transactional
    fun inherited(id: Long): String = state()
}

interface Keyed<K> {
    @WithLock("accounts/#{#id}")
    fun generic(id: K): String

    @WithLock("accounts/#{#id}")
    @Transactional
    fun inheritedGeneric(id: K): String = state()
}

@Service
class Bank : Ledger, Keyed<Long> {
    // Spring does not find the interface's @Transactional for a primitive parameter.
    @Transactional
    override fun generic(id: Long) = state()

    @WithLock("accounts/#{#id}")
    @Transactional
    internal fun withDefault(id: Long = 7) = state()

    @WithLock("accounts/#{#id}")
    @Transactional
    fun unboxed(id: AccountId) = state()

    @WithLock("accounts/#{#id}")
    @Transactional
    fun hidden(id: Any) = state()

    @WithLock(names = ["accounts/#{#id}", "accounts/#{#more}"])
    @Transactional
    fun named(id: AccountId?, more: List<AccountId>) = state()
}

@Service
class Branch : Ledger by object : Ledger {}

@Service
class Teller {
    @WithLock("accounts/#{#id}")
    fun deposit(id: Long = 7) = LockContext.currentGuard().check()
}

@Service
class InALambda : Teller() {
    fun handle(id: Long) = Runnable { if (id > 0) deposit(id) }.run()
}

@Service
class WithADefault : Teller() {
    fun handle() = deposit()
}

@Service
class ThroughItsProxy : Teller() {
    fun handle(proxy: ThroughItsProxy) = Runnable { proxy.deposit() }.run()

    @WithLock("accounts/#{#id}")
    fun locked(id: Long) = Runnable { deposit(id) }.run()
}

@EnableAutoConfiguration
@Import(Bank::class, Branch::class, ThroughItsProxy::class)
class Application

fun main(arguments: Array<String>) {
    for (bean in listOf(InALambda::class.java, WithADefault::class.java)) {
        val failure = runCatching { SpringApplication(Application::class.java, bean).run().close() }
        check("handle calls it on this" in failure.exceptionOrNull().toString()) { "$bean: $failure" }
    }
    runApplication<Application>(*arguments).use { context ->
        val bank = context.getBean(Bank::class.java)
        val seven =
            listOf(
                bank.inherited(7),
                bank.generic(7),
                (bank as Keyed<Long>).generic(7),
                bank.inheritedGeneric(7),
                (bank as Keyed<Long>).inheritedGeneric(7),
                bank.withDefault(),
                bank.unboxed(AccountId(7)),
                context.getBean(Branch::class.java).inherited(7),
            )
        check(seven.all { it == "accounts/7" }) { seven }
        check(bank.named(AccountId(7), listOf(AccountId(9))) == "accounts/7, accounts/9")
        context.getBean(ThroughItsProxy::class.java).let {
            it.handle(it)
            it.locked(7)
        }
        println(runCatching { bank.hidden(AccountId(7)) }.exceptionOrNull())
    }
}
