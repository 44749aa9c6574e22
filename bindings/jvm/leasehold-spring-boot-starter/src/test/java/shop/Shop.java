package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;

/** An application with JPA and a web server, as in the manual. */
@SpringBootApplication
public class Shop {
  public static void main(String[] arguments) {
    var context = SpringApplication.run(Shop.class, arguments);
    System.out.println("> " + context.getEnvironment().getProperty("local.server.port"));
  }
}
