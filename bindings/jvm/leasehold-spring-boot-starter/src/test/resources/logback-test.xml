<configuration>
  <appender name="console" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%level %logger{0}: %msg%n%ex{3}</pattern></encoder>
  </appender>
  <logger name="dev.leasehold.spring.boot" level="info"/>
  <root level="warn"><appender-ref ref="console"/></root>
</configuration>
